//! A member's state for the charter that it accepted, and the rules that release the member.

use std::collections::BTreeSet;

use mosaik_base::id::MemberId;

use super::{
    charter::{Charter, CharterId},
    message::Binding,
};

/// A charter that this member has accepted. Every set here is a subset of the charter's founders.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct AcceptedCharter {
    pub(super) charter: Charter,
    /// Founders that have accepted the charter. Unused once this member has pledged.
    pub(super) accepted: BTreeSet<MemberId>,
    /// Founders that have pledged never to hold an entry of the charter.
    pub(super) pledges: BTreeSet<MemberId>,
    /// Founders that are proven dead, and whose in-memory logs are therefore lost.
    pub(super) gone: BTreeSet<MemberId>,
    /// Whether this member has pledged.
    pub(super) pledged: bool,
    /// Whether all founders have accepted, so that this member runs the charter.
    pub(super) sealed: bool,
    /// Whether `Output::StartRaft` was emitted.
    pub(super) started: bool,
    /// Whether this member's log holds an entry from a leader of the charter.
    pub(super) entry: bool,
    /// The parent charter, if this member founded this charter to recover it.
    pub(super) recovers: Option<CharterId>,
}

impl AcceptedCharter {
    pub(super) fn new(charter: Charter, me: MemberId) -> Self {
        let binding = Binding {
            charter,
            pledged: false,
            sealed: false,
        };
        Self::restored(binding, me)
    }

    /// Rebuilds the state from the persisted binding after `me` restarts.
    pub(super) fn restored(binding: Binding, me: MemberId) -> Self {
        let (pledges, accepted) = match (binding.pledged, binding.sealed) {
            (true, _) => (BTreeSet::from([me]), BTreeSet::new()),
            (false, true) => (BTreeSet::new(), binding.charter.founders.clone()),
            (false, false) => (BTreeSet::new(), BTreeSet::from([me])),
        };
        Self {
            charter: binding.charter,
            accepted,
            pledges,
            gone: BTreeSet::new(),
            pledged: binding.pledged,
            sealed: binding.sealed,
            started: false,
            entry: false,
            recovers: None,
        }
    }

    /// The part of the state that survives a restart.
    pub(super) fn binding(&self) -> Binding {
        Binding {
            charter: self.charter.clone(),
            pledged: self.pledged,
            sealed: self.sealed,
        }
    }

    /// Asserts the steps by which a pledge rules out an entry: an entry needs Raft, Raft needs the seal, and the seal
    /// excludes a pledge.
    pub(super) fn assert_invariants(&self) {
        debug_assert!(!self.entry || self.started, "an entry without Raft");
        debug_assert!(!self.started || self.sealed, "Raft without the seal");
        debug_assert!(!self.sealed || !self.pledged, "both sealed and pledged");
        debug_assert!(
            !self.sealed || self.accepted == self.charter.founders,
            "sealed before all founders have accepted"
        );
    }

    pub(super) fn is_open(&self) -> bool {
        !self.pledged && !self.sealed
    }

    /// Records acceptances, and seals once all founders have accepted. Does nothing after this
    /// member has pledged.
    pub(super) fn accept(&mut self, from: &BTreeSet<MemberId>) {
        if self.is_open() {
            self.accepted.extend(from);
            self.sealed = self.accepted == self.charter.founders;
        }
    }

    /// Pledges, unless the charter is already sealed.
    pub(super) fn pledge(&mut self, me: MemberId) {
        if !self.sealed {
            self.pledged = true;
            self.pledges.insert(me);
            self.accepted.clear();
        }
    }

    /// Whether `me` may forget the charter.
    ///
    /// A blocking set of pledges proves that no majority can ever hold an entry. An in-memory founder is also released
    /// when it is the last one, because without an entry it knows no more than if it had restarted too.
    ///
    /// A founder with an entry is never released. The charter may be established, and may have other voters by now, so
    /// only the rules for a lost quorum can replace it.
    pub(super) fn is_released(&self, me: MemberId) -> bool {
        !self.entry && (self.pledges.len() >= self.charter.blocking() || self.is_last(me))
    }

    /// Whether there were other founders than `me`, and all of them have pledged or are dead.
    pub(super) fn is_last(&self, me: MemberId) -> bool {
        let founders = &self.charter.founders;
        let is_out =
            |member: &MemberId| self.pledges.contains(member) || self.gone.contains(member);
        founders.len() > 1
            && founders
                .iter()
                .all(|member| *member == me || is_out(member))
    }
}
