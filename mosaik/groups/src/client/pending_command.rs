//! Drives the commands of one call, or of a [batch of calls](super::call_batcher), into the log and
//! returns their outputs.
//!
//! Waiting for a `PendingCommand` is cancel-safe: a later wait resumes where the earlier wait
//! stopped. So the command moves to the heap only after a timeout, which is rare. Rare waits use
//! separate boxed futures, which keeps the main future small.

use std::{pin::pin, sync::Arc};

use bytes::Bytes;
use futures::FutureExt as _;
use tracing::debug;

use super::{
    call_batcher::{BatchResult, BatchedCall},
    encoded::Encoded,
    local_group::LocalGroup,
    route::LeaderRoute,
    session::{ClientSession, SequenceSlot, current_route, or_unavailable, pause, wait_for_route},
};
use crate::{
    common::{
        error::{GroupError, Refusal, Unavailable},
        principal::Principal,
    },
    leader::{
        permit::Permit,
        proposer::{InFlight, MAX_ITEM},
    },
    machine::{Batch, Item, ItemReply},
    message::{
        result::{Declined, SubmitError, SubmitResult},
        traces::Traces,
    },
    proto::{blob::Blob, founding::charter::CharterId, log_id::LogId},
    schema::Role,
};

/// Commands that are submitted as one item. They are applied atomically unless they come from
/// several calls.
///
/// Dropping this value stops the retries. The commands may still be applied, at most once.
#[derive(Debug)]
pub struct PendingCommand {
    shared: Arc<LocalGroup>,
    count: u32,
    commands: Bytes,
    /// The commands as they are sent, if the group's schema requires another form.
    encoded: Option<Box<Encoded>>,
    traces: Traces,
    /// Whether the commands come from several calls and are independent of each other.
    independent: bool,
    /// Whether the in-flight permits have been acquired.
    has_permits: bool,
    /// Whether the item is waiting for room in the send queue, or was when the wait was cancelled.
    queues: bool,
    stage: Stage,
    /// The sequence number that identifies the item. Allocated just before the first send.
    slot: Option<SequenceSlot>,
    /// The number of sends, which saturates.
    sends: u8,
    /// Why a leader has declined a retry.
    declined: Option<Box<Declined>>,
    /// Confines the commands to one turn of this node as the leader.
    permit: Option<Arc<Permit>>,
    principal: Option<Principal>,
}

#[derive(Debug)]
enum Stage {
    /// The command is part of a batch of calls.
    Batched(BatchedCall),
    /// The item must be sent or resent.
    Due,
    Sent(InFlight),
    /// The item was applied at this log position with these outputs. The local replica may still be
    /// behind.
    Applied(LogId, Blob),
}

impl PendingCommand {
    pub fn new(shared: Arc<LocalGroup>, count: u32, commands: Bytes) -> Result<Self, GroupError> {
        Self::begin(shared, count, commands, Traces::current(), false)
    }

    #[inline]
    fn begin(
        shared: Arc<LocalGroup>,
        count: u32,
        commands: Bytes,
        traces: Traces,
        independent: bool,
    ) -> Result<Self, GroupError> {
        check_len(&commands)?;
        if !independent {
            shared.client().batcher().enter();
        }
        Ok(Self {
            shared,
            count,
            commands,
            traces,
            independent,
            encoded: None,
            has_permits: false,
            queues: false,
            stage: Stage::Due,
            slot: None,
            sends: 0,
            declined: None,
            permit: None,
            principal: None,
        })
    }

    /// Confines the commands to the turn of `permit`, and sends them on behalf of `principal`. They must not be part of a
    /// batch of calls.
    pub fn under(mut self, permit: Option<Arc<Permit>>, principal: Option<Principal>) -> Self {
        self.permit = permit;
        self.principal = principal;
        self
    }

    /// Starts one command, which is batched with other calls if many are in flight.
    pub fn of_one(shared: Arc<LocalGroup>, command: Bytes) -> Result<Self, GroupError> {
        let mut pending = Self::new(shared, 1, command)?;
        let shared = &pending.shared;
        let command = &pending.commands;
        if shared.is_led()
            && !shared.delays_calls()
            && let Some(wait) = shared
                .client()
                .batcher()
                .join(shared, command, &pending.traces)
        {
            pending.stage = Stage::Batched(wait);
        }
        Ok(pending)
    }

    /// Starts the commands of `count` calls as one [`Item::Calls`].
    pub(crate) fn of_calls(
        shared: Arc<LocalGroup>,
        count: u32,
        commands: Bytes,
        traces: Traces,
    ) -> Result<Self, GroupError> {
        Self::begin(shared, count, commands, traces, true)
    }

    /// Whether the commands may have been applied, or may still be. A command that is still queued
    /// for a batch is removed from that queue.
    pub fn is_sent(&mut self) -> bool {
        match &self.stage {
            Stage::Batched(wait) if self.shared.client().batcher().take_back(wait) => {
                self.stage = Stage::Due;
                false
            }
            Stage::Batched(_) => true,
            _ => self.sends > 0,
        }
    }

    /// Whether back-pressure was holding the commands when the wait was cancelled.
    pub fn waits_for_room(&self) -> bool {
        !self.has_permits || self.queues
    }

    /// Waits until the local replica has applied the commands, and returns their outputs. Must not
    /// be called again after it returns.
    pub async fn outcome(&mut self) -> Result<Blob, GroupError> {
        if let Stage::Batched(wait) = &mut self.stage {
            let joined = wait.await;
            self.stage = Stage::Due;
            match joined {
                BatchResult::Applied(outputs) => return Ok(outputs),
                BatchResult::RetryAlone => {}
                BatchResult::Unknown => return Err(GroupError::SessionExpired),
                BatchResult::Superseded => {
                    return Err(GroupError::Superseded {
                        may_be_applied: true,
                    });
                }
                BatchResult::Ended => return Err(after_send(self.shared.gone())),
            }
        }
        // Most calls under load are batched. Without this box, each of them would allocate and copy room for `send_alone`.
        // `tests/compare`, "1,024 in flight, leader": 0.97 of the rate of version 0.1.3 with the box, 0.88 without.
        match self.send_alone().boxed().await {
            // Any step of a retry can find that the member has ended, and does not know of the earlier attempts.
            Err(error) if self.sends > 0 => Err(error.in_flight()),
            result => result,
        }
    }

    /// Like `outcome`, for commands that are an item of their own.
    async fn send_alone(&mut self) -> Result<Blob, GroupError> {
        if !self.has_permits {
            let client = self.shared.client();
            let mut acquire = pin!(client.acquire_permits(&self.shared, self.commands.len()));
            match acquire.as_mut().now_or_never() {
                Some(acquire) => acquire?,
                // Fail the batch, so that each call waits for permits on its own.
                None if self.independent => return Err(GroupError::Busy),
                None => acquire.await?,
            }
            self.has_permits = true;
        }
        let mut routes = self.shared.routes();
        loop {
            let progressed = match &mut self.stage {
                Stage::Applied(at, outputs) => {
                    self.shared.progress().wait_for(at.index).await;
                    self.shared.note_loaded();
                    let outputs = std::mem::take(outputs);
                    return match &self.encoded {
                        Some(encoded) => encoded.outputs(outputs, self.independent),
                        None => Ok(outputs),
                    };
                }
                Stage::Sent(in_flight) => {
                    let result = (&mut *in_flight).await;
                    match in_flight.confirm(result, self.shared.progress()) {
                        Some(result) => self.on_result(result)?,
                        None => true,
                    }
                }
                Stage::Due | Stage::Batched(_) => {
                    let route = match self.permitted(current_route(&mut routes))? {
                        Some(route) => route,
                        // A sent item may still be applied, so keep waiting even if the local log
                        // is unavailable.
                        None if self.sends > 0 => {
                            let route = wait_for_route(&self.shared, &mut routes).boxed().await;
                            route.map_err(after_send)?
                        }
                        // Fail the batch, so that each call gets its own error.
                        None if self.independent => {
                            return Err(GroupError::Unavailable(Unavailable::NoLeader {
                                cause: None,
                            }));
                        }
                        None => {
                            let route = wait_for_route(&self.shared, &mut routes);
                            or_unavailable(&self.shared, route).boxed().await??
                        }
                    };
                    self.send(&route).await?
                }
            };
            if !progressed {
                pause(&mut routes).boxed().await;
            }
        }
    }

    /// Fails if the commands have a permit that is revoked, or if `route` would take them off this node.
    fn permitted(&self, route: Option<LeaderRoute>) -> Result<Option<LeaderRoute>, GroupError> {
        let is_local = matches!(route, Some(LeaderRoute::Local(_)));
        match &self.permit {
            Some(permit) if !is_local || permit.revoked.is_cancelled() => {
                permit.revoked.cancel();
                let may_be_applied = self.sends > 0;
                Err(GroupError::LeadLost { may_be_applied })
            }
            _ => Ok(route),
        }
    }

    /// Makes one attempt to send the item. Returns `false` if a retry is needed.
    async fn send(&mut self, route: &LeaderRoute) -> Result<bool, GroupError> {
        if self.sends == 0 && self.shared.delays_calls() {
            return Ok(false);
        }
        if !self.has_slot(route.charter_id())? {
            self.slot = ClientSession::slot(&self.shared, route).await?;
        }
        if self.sends == 0 && !self.encode(route).await? {
            return Ok(false);
        }
        let Some(item) = self.item() else {
            return Ok(false);
        };
        let sent = match route.opened().await {
            Ok(opened) => {
                self.queues = true;
                let sent = opened.send(item, &self.traces, self.permit.as_ref()).await;
                self.queues = false;
                sent
            }
            Err(failed) => Err(failed),
        };
        self.sends = self.sends.saturating_add(1);
        match sent {
            Ok(in_flight) => {
                self.stage = Stage::Sent(in_flight);
                Ok(true)
            }
            Err(failed) => self.on_result(Err(failed)),
        }
    }

    /// Converts the commands to the group's schema. Returns `false` if a retry is needed.
    async fn encode(&mut self, route: &LeaderRoute) -> Result<bool, GroupError> {
        let schemas = self.shared.program().schemas();
        let translation = route.translation(schemas);
        if !translation.is_identity() && schemas.upgrade().is_imminent {
            return Ok(false);
        }
        match Encoded::new(
            &translation,
            [Role::Arguments, Role::Output],
            self.count,
            &self.commands,
        ) {
            Ok(encoded) => self.encoded = encoded,
            Err(error) => {
                let is_current = ClientSession::is_current(&self.shared, route, translation.tag());
                return match is_current.await? {
                    true => Err(self.shared.untranslatable(error, route.leader().peer)),
                    false => Ok(false),
                };
            }
        }
        self.encoded
            .iter()
            .try_for_each(|encoded| check_len(&encoded.bytes))?;
        Ok(true)
    }

    /// Whether the item has a sequence number in a session of this charter.
    fn has_slot(&self, charter_id: CharterId) -> Result<bool, GroupError> {
        let sole_charter = self.shared.as_client.sole_charter.get();
        if sole_charter.is_some_and(|sole| *sole != charter_id) {
            return Err(GroupError::SessionExpired);
        }
        match &self.slot {
            Some(slot) if slot.charter_id() == charter_id => Ok(true),
            // A sequence number from one charter means nothing under another, so a retry is unsafe.
            Some(_) if self.sends > 0 => Err(GroupError::SessionExpired),
            _ => Ok(false),
        }
    }

    fn item(&self) -> Option<Item> {
        let request = self.slot.as_ref()?.request();
        if self.declined.is_some() {
            return Some(Item::Withdraw { request });
        }
        let encoded = self.encoded.as_deref();
        let batch = Batch {
            schema: encoded.map(Encoded::schema).unwrap_or_default(),
            independent: self.independent,
            request,
            count: self.count,
            commands: encoded
                .map_or(&self.commands, |encoded| &encoded.bytes)
                .clone(),
        };
        Some(match self.principal {
            Some(principal) => Item::OnBehalf(principal, batch),
            None => batch.into(),
        })
    }

    /// Handles the result of an attempt. Returns `false` if a retry is needed.
    fn on_result(&mut self, result: SubmitResult) -> Result<bool, GroupError> {
        let first = self.sends == 1;
        self.stage = Stage::Due;
        match result {
            Ok((at, reply)) => match reply {
                ItemReply::Applied(outputs) => {
                    self.slot = None;
                    self.stage = Stage::Applied(at, outputs);
                    return Ok(true);
                }
                ItemReply::Panicked { command, message } => {
                    return Err(self.shared.program().panic_error(
                        &self.commands,
                        command,
                        message,
                    ));
                }
                ItemReply::KeyReused { command } => return Err(GroupError::KeyReused { command }),
                ItemReply::Superseded => {
                    return Err(GroupError::Superseded {
                        may_be_applied: true,
                    });
                }
                ItemReply::Expired if !first && self.shared.client().is_closed() => {
                    return Err(GroupError::Closed {
                        may_be_applied: true,
                    });
                }
                ItemReply::Expired => {
                    if let Some(slot) = self.slot.take() {
                        slot.forget();
                    }
                    if !first {
                        return Err(GroupError::SessionExpired);
                    }
                    // The only attempt was not applied, so a retry in a new session is safe.
                    self.sends = 0;
                }
                // No attempt was applied, or the session would have returned its outputs.
                ItemReply::OtherSchema => (self.slot, self.sends) = (None, 0),
                ItemReply::Answered => return Err(GroupError::SessionExpired),
                ItemReply::Withdrawn if let Some(why) = self.declined.take() => {
                    return Err(self.shared.declined(*why));
                }
                reply => debug!(?reply, "a command has to be sent again"),
            },
            Err(SubmitError::Malformed) if first => {
                return Err(GroupError::Refused(Refusal::Machine));
            }
            Err(SubmitError::Declined(why)) if first => {
                return Err(self.shared.declined(why));
            }
            // An earlier attempt may have been applied. Withdraw the command and let the log
            // decide.
            Err(SubmitError::Declined(why)) => {
                debug!("a command is withdrawn");
                self.declined = Some(Box::new(why));
            }
            Err(failed @ (SubmitError::NotLeader { .. } | SubmitError::Busy)) if first => {
                debug!(?failed, "a command is sent again");
                // This attempt was not applied and never will be.
                self.sends = 0;
            }
            Err(failed) => debug!(?failed, "a command is sent again"),
        }
        Ok(false)
    }
}

/// The error for a command that was in flight when its member ended.
///
/// A member can be refused when it reopens its storage, but `Refused` would promise that nothing was applied.
fn after_send(error: GroupError) -> GroupError {
    match error {
        GroupError::Refused(why) => GroupError::Stopped {
            why: why.to_string(),
            may_be_applied: true,
        },
        error => error.in_flight(),
    }
}

pub fn check_len(commands: &[u8]) -> Result<(), GroupError> {
    match commands.len() {
        len if len > MAX_ITEM => Err(GroupError::TooLarge {
            len,
            limit: MAX_ITEM,
            unit: "bytes",
        }),
        _ => Ok(()),
    }
}

impl Drop for PendingCommand {
    fn drop(&mut self) {
        if !self.independent {
            self.shared.client().batcher().leave();
        }
        if self.has_permits {
            self.shared.client().release_permits(self.commands.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use mosaik_base::{id::PeerId, rt::Tasks, status::Outcome};

    use super::*;
    use crate::{
        client::local_group::CloseReason, message::result::ResultReceiver,
        proto::session::SessionId,
    };

    fn shared(tasks: &Tasks) -> Arc<LocalGroup> {
        LocalGroup::new("g", PeerId::from_bytes([1; 32]), Vec::new(), tasks)
    }

    fn pending(shared: &Arc<LocalGroup>) -> PendingCommand {
        PendingCommand::new(shared.clone(), 1, Bytes::from_static(b"?")).unwrap()
    }

    /// A command that has a sequence number in a session.
    fn placed(tasks: &Tasks) -> PendingCommand {
        let shared = shared(tasks);
        let slot = shared
            .client()
            .opened(&shared, CharterId::from_bytes([1; 16]), SessionId(1));
        let mut pending = pending(&shared);
        pending.slot = slot;
        pending
    }

    /// Simulates one attempt with the given result.
    fn sent(pending: &mut PendingCommand, result: SubmitResult) -> Result<bool, GroupError> {
        pending.sends += 1;
        pending.on_result(result)
    }

    #[tokio::test]
    async fn superseded_group_rejects_commands() {
        let tasks = Tasks::new(tracing::Span::none());
        let shared = shared(&tasks);
        shared.end(CloseReason::Superseded);
        let executed = pending(&shared).outcome().now_or_never();
        assert_matches!(
            executed,
            Some(Err(GroupError::Superseded {
                may_be_applied: false
            }))
        );
    }

    #[tokio::test]
    async fn end_of_member_denies_unsent_command() {
        let tasks = Tasks::new(tracing::Span::none());
        for reason in [
            CloseReason::Stopped("broken".into()),
            CloseReason::Superseded,
            CloseReason::Closed,
        ] {
            let mut pending = placed(&tasks);
            pending.shared.end(reason);
            let error = pending.outcome().await.unwrap_err();
            assert_eq!(error.outcome(), Outcome::DidNotRun, "{error}");
        }
    }

    #[tokio::test]
    async fn end_of_member_leaves_sent_command_in_doubt() {
        let tasks = Tasks::new(tracing::Span::none());
        for reason in [
            CloseReason::Refused(Refusal::Machine),
            CloseReason::Stopped("broken".into()),
            CloseReason::Superseded,
            CloseReason::Closed,
        ] {
            let mut pending = placed(&tasks);
            sent(&mut pending, Err(SubmitError::Unknown)).unwrap();
            pending.shared.end(reason);
            let error = pending.outcome().await.unwrap_err();
            assert_eq!(error.outcome(), Outcome::MayHaveRun, "{error}");
        }
    }

    #[tokio::test]
    async fn unsupported_retry_is_withdrawn() {
        let tasks = Tasks::new(tracing::Span::none());
        let unsupported = || {
            SubmitError::Declined(Declined::Unsupported {
                command: 7,
                peer: PeerId::from_bytes([2; 32]),
            })
        };
        let at = LogId { term: 1, index: 9 };
        let refused = sent(&mut placed(&tasks), Err(unsupported()));
        assert_matches!(refused, Err(GroupError::Unsupported(_)));

        // The first attempt is lost and another leader refuses the retry. The log decides whether
        // the first attempt was applied.
        let lost = || {
            let mut pending = placed(&tasks);
            let request = pending.slot.as_ref().unwrap().request();
            for failed in [SubmitError::Unknown, unsupported(), SubmitError::Unknown] {
                assert!(!sent(&mut pending, Err(failed)).unwrap());
            }
            assert_eq!(pending.item(), Some(Item::Withdraw { request }));
            assert!(pending.is_sent());
            pending
        };
        let outcome = sent(&mut lost(), Ok((at, ItemReply::Withdrawn)));
        let Err(GroupError::Unsupported(why)) = outcome else {
            panic!("{outcome:?}");
        };
        assert_eq!(why.peer, PeerId::from_bytes([2; 32]));
        let mut other = lost();
        let outputs = Blob::from(&b"!"[..]);
        assert!(sent(&mut other, Ok((at, ItemReply::Applied(outputs.clone())))).unwrap());
        other.shared.progress().advance(at.index);
        assert_eq!(other.outcome().now_or_never().unwrap().unwrap(), outputs);
    }

    #[tokio::test]
    async fn cancelled_wait_resumes_at_same_stage() {
        let tasks = Tasks::new(tracing::Span::none());
        let mut pending = placed(&tasks);
        let request = pending.slot.as_ref().unwrap().request();
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let receiver: ResultReceiver = receiver;
        (pending.sends, pending.stage) = (1, Stage::Sent(receiver.into()));
        let outputs = Blob::from(&b"!"[..]);
        let at = LogId { term: 1, index: 9 };
        assert!(pending.outcome().now_or_never().is_none());
        assert!(pending.is_sent());
        sender
            .send(Ok((at, ItemReply::Applied(outputs.clone()))))
            .unwrap();
        // The leader has applied the command, but the local replica has not.
        assert!(pending.outcome().now_or_never().is_none());
        pending.shared.progress().advance(at.index);
        assert_eq!(pending.outcome().now_or_never().unwrap().unwrap(), outputs);

        // A lost item is resent unchanged, whichever wait resumes it.
        let mut lost = placed(&tasks);
        let (sender, receiver) = tokio::sync::oneshot::channel::<SubmitResult>();
        (lost.sends, lost.stage) = (1, Stage::Sent(receiver.into()));
        drop(sender);
        assert!(lost.outcome().now_or_never().is_none());
        assert!(matches!(lost.stage, Stage::Due) && lost.is_sent());
        let commands = Item::Commands {
            request,
            count: 1,
            commands: Bytes::from_static(b"?"),
        };
        assert_eq!(lost.item(), Some(commands));
    }

    #[tokio::test]
    async fn sent_command_is_not_resent_under_new_charter() {
        let tasks = Tasks::new(tracing::Span::none());
        let one = CharterId::from_bytes([1; 16]);
        let other = CharterId::from_bytes([2; 16]);
        let mut pending = placed(&tasks);
        assert!(pending.has_slot(one).unwrap());
        assert!(!pending.has_slot(other).unwrap());
        let not_applied = SubmitError::NotLeader { leader: None };
        assert!(!sent(&mut pending, Err(not_applied)).unwrap());
        assert!(!pending.has_slot(other).unwrap());
        assert!(!sent(&mut pending, Err(SubmitError::Unknown)).unwrap());
        assert!(pending.has_slot(one).unwrap());
        let refused = pending.has_slot(other);
        assert_matches!(refused, Err(GroupError::SessionExpired));
    }

    #[tokio::test]
    async fn unsent_command_stays_with_the_sole_charter() {
        let tasks = Tasks::new(tracing::Span::none());
        let pending = placed(&tasks);
        let sole = CharterId::from_bytes([1; 16]);
        pending.shared.as_client.sole_charter.set(sole).unwrap();
        assert!(pending.has_slot(sole).unwrap());
        let other = CharterId::from_bytes([2; 16]);
        pending.has_slot(other).unwrap_err();
    }

    #[tokio::test]
    async fn drop_releases_permits() {
        let tasks = Tasks::new(tracing::Span::none());
        let shared = shared(&tasks);
        // Counts the commands of `len` bytes that get permits.
        let full = |len: usize| {
            let mut all = Vec::new();
            loop {
                let commands = Bytes::from(vec![0; len]);
                let mut pending = PendingCommand::new(shared.clone(), 1, commands).unwrap();
                assert!(pending.outcome().now_or_never().is_none());
                if !pending.has_permits {
                    return all.len();
                }
                all.push(pending);
            }
        };
        for _ in 0..2 {
            assert_eq!(full(1), 2048);
            assert_eq!(full(1024 * 1024), 64);
        }
    }

    #[tokio::test]
    async fn command_and_future_stay_small() {
        let tasks = Tasks::new(tracing::Span::none());
        let mut pending = pending(&shared(&tasks));
        let held = size_of_val(&pending);
        let waits = size_of_val(&pending.outcome());
        // Both are stored inline in the caller's future.
        assert!(held <= 256 && waits <= 64, "{held} and {waits} bytes");
    }
}
