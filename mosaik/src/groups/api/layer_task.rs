//! Runs the leader tasks that a higher layer adds to a state type, such as those that deliver the messages of its outboxes.
//!
//! During an upgrade, a program has two state types, and only the tasks of the type that applies the commands run. Until the
//! switch, that is the `previous` type. Its tasks must finish their work even if the new type lacks them.

use std::{
    any::{Any, TypeId},
    sync::Arc,
};

use futures::{FutureExt as _, future::BoxFuture};
use mosaik_groups::{
    client::{route::LeaderRoute, session::current_route},
    common::error::Refusal,
    machine::{StateType, layer::Look},
    schema::Runs,
    supervisor::resources::Resources,
};
use tokio::sync::RwLock;

use super::group::Group;
use crate::groups::api::turn::{Hold, InPause};

type Body = dyn Fn(Group<()>, Hold, Resources, Arc<Look>) -> BoxFuture<'static, ()> + Send + Sync;

/// A leader task of a layer. The `Group` that its body gets can make calls only during the task's turn.
pub(crate) struct LayerTask {
    pub(crate) name: &'static str,
    /// The id and the name of each type of resource that the body needs.
    pub(crate) needs: Vec<(TypeId, &'static str)>,
    pub(crate) in_pause: InPause,
    pub(crate) body: Box<Body>,
}

/// A task, and the state type that it belongs to: the current or the previous one.
pub(super) struct Scheduled {
    pub(super) task: LayerTask,
    pub(super) runs: Runs,
    /// Each running task of the previous type holds a read guard, so the tasks of two types never overlap.
    previous: Arc<RwLock<()>>,
}

impl Scheduled {
    pub(super) fn all(of: &StateType) -> Result<Vec<Self>, Refusal> {
        let old_layer = (of.program.previous)().and_then(|previous| (previous.state.layer)());
        let previous = Arc::<RwLock<()>>::default();
        let mut all = Vec::new();
        for (runs, layer) in [(Runs::Previous, old_layer), (Runs::Current, (of.layer)())] {
            let Some(layer) = layer else { continue };
            let tasks: Vec<LayerTask> = unerase(layer.tasks())?;
            all.extend(tasks.into_iter().map(|task| Self {
                task,
                runs,
                previous: previous.clone(),
            }));
        }
        Ok(all)
    }

    pub(super) fn run(
        &self,
        group: &Group<()>,
        hold: Hold,
        resources: Resources,
        look: Arc<Look>,
    ) -> BoxFuture<'static, anyhow::Result<()>> {
        let runs = self.runs;
        let previous = self.previous.clone();
        let mut selection = group.joined().shared.program().schemas().watch();
        let body = (self.task.body)(
            group.under(hold.grant.permit.clone()),
            hold,
            resources,
            when_certain(group, look),
        );
        Box::pin(async move {
            // The body's `Group` keeps the channel open, so this wait ends only once the previous type no longer runs.
            let switched = selection
                .wait_for(|selection| selection.runs != Ok(Runs::Previous))
                .map(drop);
            if runs == Runs::Current {
                switched.await;
                // Wait until all tasks of the previous type have ended.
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

/// Recovers a list of tasks, whose type `machine` cannot name. `()` stands for no tasks.
pub(super) fn unerase<T: 'static>(list: Box<dyn Any>) -> Result<Vec<T>, Refusal> {
    match list.downcast() {
        Ok(tasks) => Ok(*tasks),
        Err(other) if other.is::<()>() => Ok(Vec::new()),
        // Without its tasks, a member would look healthy and leave their work undone.
        Err(_) => Err(Refusal::BadOptions(
            "the leader tasks have an unknown type; declare them with `#[lead]`".into(),
        )),
    }
}

/// Wraps `look`, through which a task reads the local state, so that it reads nothing once that state is known to be wrong.
/// A task could otherwise send a message that a repair takes back.
fn when_certain(group: &Group<()>, look: Arc<Look>) -> Arc<Look> {
    let shared = group.joined().shared.clone();
    Arc::new(move |read| {
        // If this node no longer leads, the turn is about to end.
        let Some(LeaderRoute::Local(leader)) = current_route(&mut shared.routes()) else {
            return;
        };
        look(&mut |state| {
            if leader.recorder().is_sound() {
                read(state);
            }
        });
    })
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn unknown_task_list_is_refused() {
        assert_eq!(unerase::<u8>(Box::new(vec![7_u8])).unwrap(), [7]);
        assert!(unerase::<u8>(Box::new(())).unwrap().is_empty());
        let other = unerase::<u8>(Box::new(vec![7_u16]));
        assert_matches!(other, Err(Refusal::BadOptions(_)));
    }
}
