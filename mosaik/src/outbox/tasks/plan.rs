//! Lists and starts the tasks of one member.

use std::{any::TypeId, sync::Arc};

use futures::FutureExt as _;

use super::{
    attempts::Attempts,
    effects::Effects,
    lanes,
    link::Link,
    turn::{Board, Turn},
    upkeep,
};
use crate::{
    groups::{
        layer::LayerTask,
        turns::{Hold, InPause},
    },
    outbox::{
        fields::{Fields, Target},
        state::retries::{NextTry, Try},
    },
};

pub(in crate::outbox) fn plan(fields: &'static Fields) -> Vec<LayerTask> {
    let count = fields.outboxes.len();
    let board = Board::default();
    let attempts = Arc::<Attempts>::default();
    let task = |at| {
        let attempts = attempts.clone();
        let outbox = fields.outboxes.get::<usize>(at);
        let board = board.clone();
        LayerTask {
            name: outbox.map_or("outbox.upkeep", |outbox| outbox.field.label.name),
            needs: match outbox.map(|outbox| &outbox.target) {
                Some(Target::Effect(effect)) => {
                    let needs = effect.needs.iter().copied();
                    let provided = [
                        TypeId::of::<Hold>(),
                        TypeId::of::<Try>(),
                        TypeId::of::<NextTry>(),
                    ];
                    needs.filter(|(id, _)| !provided.contains(id)).collect()
                }
                _ => Vec::new(),
            },
            // The upkeep delivers nothing, and operators need its report of the backlogs.
            in_pause: match outbox {
                Some(_) => InPause::Waits,
                None => InPause::Runs,
            },
            body: Box::new(move |group, hold, mut resources, look| {
                resources.insert(hold.clone());
                let turn = Turn {
                    fields,
                    board: board.clone(),
                    attempts: attempts.clone(),
                    group,
                    control: Hold::control(&hold),
                    resources,
                    look,
                };
                run(turn, at).boxed()
            }),
        }
    };
    (0..=count).map(task).collect()
}

/// Runs the task of the outbox at an index. The index after the last outbox is the upkeep's.
async fn run(turn: Turn, at: usize) {
    // A message that panics while it is copied or encoded does so on each node.
    turn.control.excuse_failure();
    match turn.fields.outboxes.get(at).map(|outbox| &outbox.target) {
        Some(Target::Group(receiver)) => {
            let has_lanes = turn.fields.outboxes[at].lanes.is_some();
            if has_lanes || turn.group.joined().shared.assignment().is_some() {
                lanes::run(&turn, at, receiver).await;
            } else {
                Link::run(&turn.outbox(at).await, receiver).await;
            }
        }
        Some(Target::Effect(effect)) => Effects::new(&turn.outbox(at).await, effect).run().await,
        None => upkeep::run(&turn).await,
    }
}
