//! Tests of founding: individual rules, arbitrary input, and exhaustive models.

mod arbitrary;
mod assent;
mod charters;
mod counterexamples;
mod fair;
mod liveness;
mod model;
mod rules;
mod safety;
mod verdicts;

use std::time::Duration;

use mosaik_base::id::{GroupId, MemberId, PeerId};

use super::{
    Founding,
    charter::{CharterId, Terms},
    message::{Config, Input, Timer},
};
use crate::proto::timing::Timing;

const GROUP: GroupId = GroupId::from_bytes([7; 32]);

fn member(machine: usize, boot: u64) -> MemberId {
    let peer = PeerId::from_bytes([u8::try_from(machine).unwrap(); 32]);
    MemberId { peer, boot }
}

fn charter_id(number: usize) -> CharterId {
    let mut bytes = [0; 16];
    bytes[0] = u8::try_from(number).unwrap();
    CharterId::from_bytes(bytes)
}

fn fired(timer: Timer, charter_id: CharterId) -> Input {
    Input::TimerFired {
        timer,
        charter_id,
        timing: Timing::default(),
    }
}

/// Stands in for the rules for a lost quorum, or for an operator: the last founder with an entry founds a descendant.
fn recovery(founding: &Founding, charter_id: CharterId) -> Option<Input> {
    let me = founding.config.me;
    let bound = founding.bound.as_ref()?;
    if !bound.entry || !bound.is_last(me) {
        return None;
    }
    let descendant = bound.charter.descendant(charter_id, me, founding.round + 1);
    Some(Input::Refounded(descendant))
}

fn config(me: MemberId, founders: usize, durable: bool) -> Config {
    let terms = Terms {
        durable,
        ..Terms::default()
    };
    Config {
        group: GROUP,
        me,
        founders,
        terms,
        settle: Duration::from_millis(500),
        founding_timeout: Duration::from_secs(10),
        resend: Duration::from_secs(1),
    }
}
