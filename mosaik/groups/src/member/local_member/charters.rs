//! The charters that connected members announce.

use std::time::Duration;

use super::{LocalMember, MemberState, records::Claimed};
use crate::proto::founding::{
    charter::{Charter, CharterId},
    message::{Input, Message},
    verdict::{Rival, joins_first, rivals},
};

impl LocalMember {
    /// Returns the charters that connected members announce, other than `except`.
    pub(crate) fn rivals(&self, except: CharterId) -> Vec<Rival> {
        self.core().announced(|charter_id| charter_id != except)
    }

    /// Combines the connected members' claims about a charter.
    pub fn described(&self, charter: &Charter) -> Rival {
        let described = self
            .core()
            .announced(|charter_id| charter_id == charter.charter_id);
        let described = described.into_iter().next();
        described.unwrap_or_else(|| Rival::silent(charter.clone()))
    }

    /// The longest quorum duration that a connected member claims for this charter. Zero if no
    /// member claims a quorum.
    pub fn served(&self, charter: CharterId) -> Duration {
        let core = self.core();
        let claims = core
            .roster
            .sessions()
            .filter_map(|peer_session| peer_session.claim.as_deref());
        let of_charter = claims.filter(|received| received.claim.charter.charter_id == charter);
        of_charter.map(Claimed::served).max().unwrap_or_default()
    }

    /// After the founding protocol has left its charter, passes it the announcement of the charter
    /// to join next.
    pub(crate) fn replay_announcement(&self, next: CharterId) {
        self.core().replay_announcement(Some(next));
        self.news.notify_one();
    }

    /// All announced charters.
    pub(crate) fn candidates(&self) -> Vec<Rival> {
        self.core().announced(|_| true)
    }

    /// Chooses the announced charter that a fresh node joins, preferring `kept`.
    pub(crate) fn joins_first(&self, kept: Option<CharterId>) -> Option<Charter> {
        let candidates = self.candidates();
        joins_first(&candidates, kept).map(|first| first.charter.clone())
    }
}

impl MemberState {
    fn announced(&self, wanted: impl Fn(CharterId) -> bool) -> Vec<Rival> {
        let claims = self.roster.sessions().filter_map(|peer_session| {
            let received = peer_session.claim.as_deref()?;
            Some((peer_session.member, &received.claim, received.served()))
        });
        let mut announced = rivals(claims.filter(|(_, claim, _)| wanted(claim.charter.charter_id)));
        for rival in &mut announced {
            let mut sessions = self.roster.sessions();
            rival.has_disk =
                sessions.any(|session| session.durable && rival.members.contains(&session.member));
        }
        announced
    }

    /// Passes the announcement of the best charter to a restarted founding protocol, preferring
    /// `kept`.
    pub(super) fn replay_announcement(&mut self, kept: Option<CharterId>) {
        let candidates = self.announced(|_| true);
        if let Some((from, claim)) = joins_first(&candidates, kept).and_then(Rival::claim) {
            let message = Message::Established(claim);
            self.send(Input::Received { from, message });
        }
    }
}
