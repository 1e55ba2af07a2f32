//! Runs the leader tasks of a layer while their type applies the commands.
//!
//! Until a switch, that is the `previous` type. Its outboxes must drain even if the new type lacks them.

use std::{
    any::{Any, TypeId},
    sync::Arc,
};

use futures::{FutureExt as _, future::BoxFuture};
use tokio::sync::RwLock;

use super::group::Group;
use crate::groups::{
    client::{route::LeaderRoute, session::current_route},
    machine::{StateType, layer::Look},
    schema::Runs,
    supervisor::{resources::Resources, turn::Hold},
};

type Body = dyn Fn(Group<()>, Hold, Resources, Arc<Look>) -> BoxFuture<'static, ()> + Send + Sync;

/// A leader task of a layer. Its handle is confined to the turn.
pub(crate) struct LayerTask {
    pub(crate) name: &'static str,
    pub(crate) needs: Vec<(TypeId, &'static str)>,
    pub(crate) body: Box<Body>,
}

/// A task, and the type that it belongs to.
pub(super) struct Scheduled {
    pub(super) task: LayerTask,
    pub(super) runs: Runs,
    /// Each running task of the previous type holds a read guard, so the tasks of two types never overlap.
    previous: Arc<RwLock<()>>,
}

impl Scheduled {
    pub(super) fn all(of: &StateType) -> Vec<Self> {
        let previous = (of.program.previous)().and_then(|it| (it.state.layer)());
        Self::of([previous, (of.layer)()].map(|layer| Some(layer?.tasks())))
    }

    fn of(lists: [Option<Box<dyn Any>>; 2]) -> Vec<Self> {
        let (mut all, previous) = (Vec::new(), Arc::<RwLock<()>>::default());
        for (runs, list) in [Runs::Previous, Runs::Current].into_iter().zip(lists) {
            let tasks = list
                .and_then(|it| it.downcast::<Vec<LayerTask>>().ok())
                .unwrap_or_default();
            all.extend(tasks.into_iter().map(|task| Self {
                task,
                runs,
                previous: previous.clone(),
            }));
        }
        all
    }

    pub(super) fn run(
        &self,
        group: &Group<()>,
        hold: Hold,
        resources: Resources,
        look: Arc<Look>,
    ) -> BoxFuture<'static, anyhow::Result<()>> {
        let (runs, previous) = (self.runs, self.previous.clone());
        let mut selection = group.joined().shared.program().schemas().watch();
        let body = (self.task.body)(
            group.under(hold.grant.permit.clone()),
            hold,
            resources,
            when_certain(group, look),
        );
        Box::pin(async move {
            // The body's handle keeps the channel open.
            let switched = selection
                .wait_for(|it| it.runs != Ok(Runs::Previous))
                .map(drop);
            if runs == Runs::Current {
                switched.await;
                drop(previous.write().await);
                body.await;
            } else {
                let _running = previous.read().await;
                tokio::select! {
                    biased;
                    () = switched => {}
                    () = body => {}
                }
            }
            Ok(())
        })
    }
}

/// Hides the state while a result in it may not last. A task could otherwise send a message that a repair takes back.
fn when_certain(group: &Group<()>, look: Arc<Look>) -> Arc<Look> {
    let shared = group.joined().shared.clone();
    Arc::new(move |read| {
        // Without this route, the turn is about to end.
        let Some(LeaderRoute::Local(replica)) = current_route(&mut shared.routes()) else {
            return;
        };
        look(&mut |state| {
            if replica.comparison().recorder().is_certain() {
                read(state);
            }
        });
    })
}
