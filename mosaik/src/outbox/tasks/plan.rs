//! Lists and starts the tasks of one member.

use futures::future::BoxFuture;

use super::{
    effects::Effects,
    link::Link,
    turn::{Board, Look, Trouble, Turn},
    upkeep,
};
use crate::{
    groups::{Group, Resources, turns::Hold},
    outbox::fields::{Fields, Needs, Target},
};

#[derive(Clone)]
pub(in crate::outbox) struct Task {
    fields: &'static Fields,
    board: Board,
    /// The index of the task's outbox. `None` for the upkeep.
    outbox: Option<usize>,
}

pub(in crate::outbox) fn plan(fields: &'static Fields) -> Vec<Task> {
    let count = fields.outboxes.len();
    let board = Board::new(vec![None::<Trouble>; count]);
    let task = |outbox| Task {
        fields,
        board: board.clone(),
        outbox,
    };
    (0..count).map(Some).chain([None]).map(task).collect()
}

impl Task {
    pub(in crate::outbox) fn name(&self) -> &'static str {
        self.outbox.map_or("outbox.upkeep", |at| {
            self.fields.outboxes[at].field.label.name
        })
    }

    pub(in crate::outbox) fn needs(&self) -> Needs {
        match self.outbox.map(|at| &self.fields.outboxes[at].target) {
            Some(Target::Effect(effect)) => effect.needs.clone(),
            _ => Needs::new(),
        }
    }

    pub(in crate::outbox) fn start(
        &self,
        group: Group<()>,
        hold: Hold,
        resources: Resources,
        look: Box<Look>,
    ) -> BoxFuture<'static, anyhow::Result<()>> {
        let Self {
            fields,
            board,
            outbox,
        } = self.clone();
        let turn = Turn {
            fields,
            board,
            group,
            control: Hold::control(&hold),
            resources,
            look,
        };
        // A message that panics while it is copied or encoded does so on each node.
        turn.control.excuse_failure();
        Box::pin(async move {
            let Some(at) = outbox else {
                upkeep::run(&turn).await;
                return Ok(());
            };
            let outbox = turn.outbox(at).await;
            match &fields.outboxes[at].target {
                Target::Group(receiver) => Link::run(&outbox, receiver).await,
                Target::Effect(effect) => Effects::new(&outbox, effect).run().await,
            }
            Ok(())
        })
    }
}
