//! The charters that bonded members announce.

use std::{sync::Arc, time::Duration};

use super::{Core, LocalMember};
use crate::{
    groups::{
        api::options::ResolvedOptions,
        proto::founding::{
            charter::{Charter, CharterId},
            message::{Input, Message},
            verdict::{Claim, Rival, joins_first, rivals},
        },
    },
    rt::{self, Instant},
};

/// What a member claimed, and when.
#[derive(Debug)]
pub(crate) struct Claimed {
    at: Instant,
    pub(super) claim: Claim,
}

impl Claimed {
    pub(super) fn new(claim: &Claim) -> Arc<Self> {
        let (at, claim) = (rt::now(), claim.clone());
        Arc::new(Self { at, claim })
    }

    /// How long its charter has served by now; zero if it does not.
    fn served(&self) -> Duration {
        let since = match self.claim.served {
            Duration::ZERO => Duration::ZERO,
            _ => rt::now().duration_since(self.at),
        };
        self.claim.served.saturating_add(since)
    }
}

impl LocalMember {
    /// The charters that bonded members announce, except for this one.
    pub(crate) fn rivals(&self, except: CharterId) -> Vec<Rival> {
        self.core().announced(|charter_id| charter_id != except)
    }

    /// A charter as the bonded members describe it that announce it.
    pub(crate) fn described(&self, charter: &Charter) -> Rival {
        let described = self
            .core()
            .announced(|charter_id| charter_id == charter.charter_id);
        let described = described.into_iter().next();
        described.unwrap_or_else(|| Rival::silent(charter.clone()))
    }

    /// For how long this charter has had a quorum, by what bonded members claim; zero if none claims that it has one.
    pub(crate) fn served(&self, charter: CharterId) -> Duration {
        let core = self.core();
        let claims = core
            .peer_table
            .values()
            .filter_map(|peer_session| peer_session.claim.as_deref());
        let of_charter = claims.filter(|said| said.claim.charter.charter_id == charter);
        of_charter.map(Claimed::served).max().unwrap_or_default()
    }

    /// Tells founding, which has left its charter, who announces the one that it joins instead.
    pub(crate) fn tell_of_charters(&self, next: CharterId) {
        self.core().tell_of_charters(&self.settled, Some(next));
        self.news.notify_one();
    }

    /// Tells founding, which waits for a charter that this node may not join, of the best that it may, if there is one.
    pub(crate) fn pass_over(&self) {
        let mut core = self.core();
        let candidates = core.candidates(&self.settled);
        let best = joins_first(&candidates, None);
        let best = best.filter(|best| self.settled.joins(&best.charter.terms).is_ok());
        if let Some((from, claim)) = best.and_then(Rival::claim) {
            core.tell(Input::Prefers { from, claim });
            drop(core);
            self.news.notify_one();
        }
    }

    /// Of the charters that are announced, the one that a node joins which begins anew, and keeps to `kept` if it can.
    pub(crate) fn joins_first(&self, kept: Option<CharterId>) -> Option<Charter> {
        let candidates = self.core().candidates(&self.settled);
        joins_first(&candidates, kept).map(|first| first.charter.clone())
    }
}

impl Core {
    /// The charters that bonded members announce, of those that are `wanted`.
    fn announced(&self, wanted: impl Fn(CharterId) -> bool) -> Vec<Rival> {
        let claims = self.peer_table.values().filter_map(|peer_session| {
            let said = peer_session.claim.as_deref()?;
            Some((peer_session.member, &said.claim, said.served()))
        });
        rivals(claims.filter(|(_, claim, _)| wanted(claim.charter.charter_id)))
    }

    /// The charters that bonded members announce and that this node may join. If it may join none of them, all: it waits
    /// for them, rather than found another.
    fn candidates(&self, settled: &ResolvedOptions) -> Vec<Rival> {
        let announced = self.announced(|_| true).into_iter();
        let (fit, others): (Vec<Rival>, Vec<Rival>) =
            announced.partition(|rival| settled.joins(&rival.charter.terms).is_ok());
        if fit.is_empty() { others } else { fit }
    }

    /// Tells founding, which begins anew, of the charter that this node joins, and keeps to `kept` if it can.
    pub(super) fn tell_of_charters(&mut self, settled: &ResolvedOptions, kept: Option<CharterId>) {
        let candidates = self.candidates(settled);
        if let Some((from, claim)) = joins_first(&candidates, kept).and_then(Rival::claim) {
            let message = Message::Established(claim);
            self.tell(Input::Received { from, message });
        }
    }
}
