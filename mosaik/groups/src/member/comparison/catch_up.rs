//! Gets a replica that is behind a copy of the state, while Raft keeps running.
//!
//! The copy usually comes from the leader. If the leader itself is behind, a command is not deterministic, and only its
//! draft has the outcome. The leader then saves the draft as its *spare* snapshot, lets the others copy that, and shows
//! it last. So no caller on the leader sees a result that a minority holds.

use std::{convert::identity, io, sync::Arc, time::Duration};

use mosaik_base::{
    error_text::ErrorText,
    id::MemberId,
    rt::{self, Backoff, lock},
};
use tracing::{debug, warn};

use super::{Comparison, handle::Choice};
use crate::{
    machine::{replay, unsealed},
    member::snapshot_copy,
    message::peer::Kind,
    proto::{
        log_id::LogId,
        seal::{Aspect, Behind, Cause},
    },
    raft::{Node, Role},
    snapshot::format::Snapshot,
    storage::log_metadata,
};

/// The pause after no peer had the state.
const RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
/// How long a member waits until its own log has committed the last entry of a copy.
const COMMIT: Duration = Duration::from_secs(5);

const REPEATS_EFFECTS: &str = "its outboxes may hold finished effects under new keys, so nothing has changed. Start \
     the earlier build instead, or let those effects run again: repeat the repair with `--run-effects`, before any `--`";

impl Comparison {
    /// Runs until the task is cancelled. Without `node`, the replica is an observer, which copies from its source.
    pub async fn catch_up(self: Arc<Self>, node: Option<Node>) {
        let recorder = self.recorder();
        let mut retry = RETRY;
        let mut reported = None;
        loop {
            let needs_copy = recorder.until(|now| now.behind.is_some() && !now.is_wrong());
            tokio::select! {
                biased;
                () = self.has_choice.notified() => Box::pin(self.answer_choices(node.as_ref())).await,
                () = needs_copy, if node.is_some() => {}
            }
            let behind = recorder
                .standing()
                .behind
                .filter(|behind| !behind.is_wrong());
            let Some(node) = &node else { continue };
            let Some(behind) = behind else { continue };
            if reported.replace(behind.index) != Some(behind.index) {
                Box::pin(self.raise(&behind)).await;
                retry.reset();
            }
            if let Err(error) = Box::pin(self.pass(node, &behind)).await {
                debug!(%error, index = behind.index, "no copy of the state yet");
                rt::sleep(retry.delay()).await;
            }
        }
    }

    /// Takes the replica past the entry at which it is behind.
    async fn pass(&self, node: &Node, behind: &Behind) -> io::Result<()> {
        if let Some(spare) = self.own_copy(node, behind.index).await? {
            self.offered.send_replace(Some(spare.clone()));
            let index = spare.header().last.index;
            let leads = node.status().borrow().role == Role::Leader;
            if leads && !self.has_majority_shown(index).await {
                return Err(io::Error::other("no majority has the leader's state yet"));
            }
            return self.install(node, spare).await;
        }
        let mut failure = io::Error::other("no member is connected");
        for source in self.sources() {
            match self.fetch(source, behind.index).await {
                Ok(copy) => return self.install(node, copy).await,
                Err(error) => failure = error,
            }
        }
        // An earlier version has not settled this panic. It counts if no voter has had a success instead.
        if matches!(behind.cause, Cause::PanickedUnsealed(_))
            && node.read_index().await.is_ok()
            && self.are_all_behind(behind.index).await
        {
            return self
                .ignore_seals(node, false)
                .await
                .map_err(io::Error::other);
        }
        Err(failure)
    }

    /// Returns a committed state of this member that covers `index`: its draft, or the spare snapshot of an earlier run.
    async fn own_copy(&self, node: &Node, index: u64) -> io::Result<Option<Snapshot>> {
        let store = &self.parts.store;
        let spare = store.spare();
        if let Some(spare) = spare.filter(|spare| spare.header().last.index >= index)
            && self.is_committed(node, spare.header().last).await?
        {
            return Ok(Some(spare));
        }
        // The proposer stops as soon as it sees the replica behind, but may be running one more entry.
        loop {
            let last = self.drafts.facts().map(|facts| facts.last);
            let Some(last) = last.filter(|last| last.index >= index) else {
                return Ok(None);
            };
            self.drafts.note_difference(last.term);
            if !self.is_committed(node, last).await? {
                return Ok(None);
            }
            let saved = self
                .drafts
                .save_at(last, (store, &self.parts.log), identity);
            if let Some(spare) = saved.await? {
                return Ok(Some(spare));
            }
            rt::sleep(RETRY.clone().delay()).await;
        }
    }

    /// Whether the log commits exactly this entry, and passes it to the replica, in time.
    async fn is_committed(&self, node: &Node, id: LogId) -> io::Result<bool> {
        let mut status = node.status();
        let decided = status.wait_for(|status| status.applied >= Some(id));
        if rt::timeout(COMMIT, async { drop(decided.await) })
            .await
            .is_err()
        {
            return Ok(false);
        }
        self.parts.log.holds(id).await.map_err(io::Error::other)
    }

    /// The connected members, with the leader first.
    fn sources(&self) -> Vec<MemberId> {
        let view = lock(&self.view).clone();
        let members = view.membership.map(|membership| membership.members());
        let mut sources = Vec::from_iter((self.parts.peers)().into_iter().map(|(peer, _)| peer));
        // A new learner may not have stored its own admission yet.
        sources.retain(|peer| {
            Some(*peer) == view.leader || members.as_ref().is_some_and(|all| all.contains(peer))
        });
        sources.sort_by_key(|peer| Some(*peer) != view.leader);
        sources
    }

    /// Receives a member's snapshot that covers the entry at `least`.
    pub async fn fetch(&self, source: MemberId, least: u64) -> io::Result<Snapshot> {
        let connection = self.connection(source).ok_or(io::ErrorKind::NotConnected)?;
        let behind = Some(self.parts.build);
        let header = self.header(source, Kind::Snapshot { least, behind });
        snapshot_copy::fetch(&connection, header, &self.parts.store).await
    }

    async fn install(&self, node: &Node, copy: Snapshot) -> io::Result<()> {
        // The source has committed the copy's last entry, so this log gets that entry soon.
        let index = copy.header().last.index;
        let mut status = node.status();
        let reached = status.wait_for(|status| LogId::next_index(status.applied) > index);
        let reached = rt::timeout(COMMIT, async { drop(reached.await) }).await;
        reached.map_err(|_| io::Error::other("the log has not reached the copy"))?;
        node.catch_up(copy).await?;
        self.offered.send_replace(None);
        Ok(())
    }

    /// Answers the operators who have chosen this replica as the right one.
    async fn answer_choices(&self, node: Option<&Node>) {
        for order in self.choices.take_all() {
            let Choice { runs_effects } = order.request;
            let standing = self.recorder().standing();
            let result = match node {
                _ if standing.is_torn => {
                    Err("it has no state until it has undone an entry; try again".into())
                }
                _ if standing.behind.is_none() => Ok(()),
                Some(node) => self.ignore_seals(node, runs_effects).await,
                None => Err("it is an observer that is behind; choose a voter".into()),
            };
            order.reply(result);
        }
    }

    /// Replays the committed log on a separate state, with this member's own outcomes, and installs the result.
    async fn ignore_seals(&self, node: &Node, runs_effects: bool) -> Result<(), ErrorText> {
        let log = &self.parts.log;
        let store = &self.parts.store;
        let end = LogId::next_index(node.status().borrow().applied);
        let rebuilt = replay::rebuild(self.parts.checker.blank(), store, log, end).await;
        let own = rebuilt.map_err(|(_, error)| ErrorText::of(error))?;
        let was_stray = log_metadata::contradicted(&log.state().metadata).is_some();
        if (was_stray || own.stray_completion().is_some()) && !runs_effects {
            return Err(REPEATS_EFFECTS.into());
        }
        let image = own.freeze().ok_or("it has applied no entry")?;
        drop(own);
        let index = image.last.index;
        let copy = store.write(image).await.map_err(ErrorText::of)?;
        let forgotten = vec![unsealed::forget_points(), log_metadata::contradicts(None)];
        log.write(forgotten).await.map_err(ErrorText::of)?;

        warn!(
            index,
            "this member continues with its own results, and the others copy them"
        );
        self.recorder().change_standing(|standing| {
            // The operator has declared this state right, so a copy may replace it in place.
            if let Some(behind) = standing.behind.as_mut().filter(|behind| behind.is_wrong()) {
                behind.cause = Cause::Differs(Aspect::State);
            }
        });
        self.install(node, copy).await.map_err(ErrorText::of)
    }
}
