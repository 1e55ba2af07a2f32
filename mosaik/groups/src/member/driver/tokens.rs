//! Raises the [fencing tokens](fencing) of a charter above those of a charter that has ended.
//!
//! Consumers remember the greatest token that they have seen, and would refuse the survivor for ever.

use super::{host::Host, rivals::Rivals};
use crate::{
    machine::Item,
    proto::{fencing, founding::charter::CharterId},
};

/// One member's knowledge of ended charters.
#[derive(Default)]
pub(super) struct Tokens {
    /// The known ended charter with the greatest epoch, and that epoch. Writers pass it on, so that it survives a
    /// rolling restart.
    ended: Option<(CharterId, u64)>,
}

impl Tokens {
    pub(super) fn ended(&self) -> Option<(CharterId, u64)> {
        self.ended
    }

    /// Records that the charter of the running replica ends.
    pub(super) fn note_end(&mut self, host: &Host) {
        self.learn(
            host.replica()
                .map(|replica| (replica.charter_id(), replica.epoch())),
        );
    }

    fn learn(&mut self, ended: impl IntoIterator<Item = (CharterId, u64)>) {
        let known = ended.into_iter().chain(self.ended);
        self.ended = known
            .filter(|ended| ended.1 < fencing::MAX_EPOCH)
            .max_by_key(|ended| ended.1);
    }

    /// Returns the item that this member must propose, if it leads and its tokens are too low.
    pub(super) fn update(&mut self, host: &Host, rivals: &Rivals) -> Option<Item> {
        let running = host.running()?;
        let member = host.member();
        if running.machine().superseded.is_some() {
            self.note_end(host);
            return None;
        }
        // A charter may have been resumed.
        let has_ended =
            |(id, _): &(CharterId, u64)| *id != running.charter().charter_id && !rivals.serves(*id);
        self.ended = self.ended.filter(has_ended);
        self.learn(
            member
                .with_roster(|roster| roster.ended_charters())
                .into_iter()
                .filter(has_ended),
        );
        self.learn(
            rivals
                .ended()
                .map(|charter| (charter.charter_id, fencing::epoch(charter))),
        );
        let (_, epoch) = self.ended?;
        if epoch < running.replica().epoch() || !host.leads() || !host.is_online() {
            return None;
        }
        Some(Item::raising_floor(fencing::next_epoch(epoch)))
    }
}
