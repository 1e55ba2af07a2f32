//! Runs commands and queries with a timeout, on nodes with or without a replica.

use std::{
    any::type_name,
    fmt,
    pin::{Pin, pin},
    sync::Arc,
    task::Poll,
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use mosaik_base::{
    metrics,
    rt::{self, Instant, PATIENCE},
    status::{Tally, Timing, Verdict},
    trace::{RpcSpan, TraceContext},
    wire::{self, DecodeError, Encodable, Rules, Unwritable},
};
use mosaik_groups::{
    client::{
        local_group::LocalGroup,
        pages::{HELD, MAX_WAIT},
        pending_command::{PendingCommand, check_len},
        session::ClientSession,
        with_cursor,
    },
    common::{
        error::{GroupError, Refusal, Unavailable},
        pending::Pending,
        principal::Principal,
        status::GroupStatus,
    },
    leader::permit::Permit,
    machine::{MAX_COMMANDS, StateMachine, lost_event, write_checked},
    message::client::{Answer, Unanswered},
    proto::founding::charter::CharterId,
    remote::Connected,
};
use serde::de::DeserializeOwned;

use super::finish::{Finish, Finisher};

/// Sends the commands or the query of one call.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) shared: Arc<LocalGroup>,
    /// How long to wait for an answer.
    pub(crate) timeout: Duration,
    /// On a client, keeps the connection open while a command is in flight.
    pub(crate) connected: Option<Arc<Connected>>,
    /// In a leader task, confines the call to the task's turn.
    pub(crate) permit: Option<Arc<Permit>>,
    /// The client on whose behalf this node sends commands.
    pub(crate) principal: Option<Principal>,
}

impl Caller {
    /// The encoding rules for the program's types.
    pub(crate) fn rules(&self) -> &Rules {
        self.shared.program().rules()
    }

    /// Pauses after a failed call. The pause ends as soon as a node without a ticket is admitted, or the group comes online.
    pub(crate) async fn back_off(&self, delay: Duration) {
        let lacks_ticket =
            |status: &GroupStatus| status.unavailable.iter().any(Unavailable::lacks_ticket);
        let mut status = self.shared.status().subscribe();
        let is_refused = lacks_ticket(&status.borrow());
        let was_offline = !status.borrow().online;
        let is_over = |status: &GroupStatus| {
            (is_refused && !lacks_ticket(status)) || (was_offline && status.online)
        };
        tokio::select! {
            biased;
            () = status.wait_for(is_over).map(drop), if is_refused || was_offline => {}
            () = rt::sleep(delay) => {}
        }
    }

    /// The charter of the leader that calls go to.
    pub(crate) fn charter(&self) -> Option<CharterId> {
        Some(
            self.shared
                .routes()
                .borrow()
                .as_ref()
                .ok()?
                .as_ref()?
                .charter_id(),
        )
    }

    /// Applies a command of a hand-written state machine.
    pub(crate) async fn execute<M: StateMachine>(
        self,
        command: M::Command,
    ) -> Result<M::Output, GroupError> {
        let command = append(self.rules(), Vec::new(), &command).map(Bytes::from)?;
        self.run(1, command, decode_all).await
    }

    /// Applies several commands as one entry.
    pub(crate) async fn execute_all<M: StateMachine>(
        self,
        commands: impl IntoIterator<Item = M::Command>,
    ) -> Result<Vec<M::Output>, GroupError> {
        let commands: Vec<M::Command> = commands.into_iter().collect();
        let count = u32::try_from(commands.len()).ok();
        let count = count.filter(|count| *count <= MAX_COMMANDS);
        let count = count.ok_or_else(|| too_many(commands.len()))?;
        let mut bytes = Vec::new();
        for command in &commands {
            bytes = append(self.rules(), bytes, command)?;
        }
        self.run_all(count, bytes.into()).await
    }

    /// Applies `count` encoded commands as one entry; each returns a `T`.
    pub(crate) async fn run_all<T: DeserializeOwned + Send + 'static>(
        self,
        count: u32,
        commands: Bytes,
    ) -> Result<Vec<T>, GroupError> {
        self.run(count, commands, move |mut outputs: &[u8]| {
            let mut decoded = Vec::with_capacity(count as usize);
            for _ in 0..count {
                let (output, rest) = decode(outputs)?;
                decoded.push(output);
                outputs = rest;
            }
            finished(outputs)?;
            Ok(decoded)
        })
        .await
    }

    /// Applies `count` encoded commands as one entry. `finish` decodes their outputs.
    pub(crate) fn run<T: Send + 'static>(
        self,
        count: u32,
        commands: Bytes,
        finish: impl FnOnce(&[u8]) -> Result<T, GroupError> + Send + 'static,
    ) -> impl Future<Output = Result<T, GroupError>> + Send {
        let call = Call {
            caller: self,
            count,
            commands: Ok(commands),
        };
        call.run(finish)
    }

    async fn submit(
        self,
        count: u32,
        commands: Bytes,
        finish: &mut dyn Finish,
    ) -> Result<(), GroupError> {
        let Self {
            shared,
            timeout,
            connected,
            permit,
            principal,
        } = self;
        if let Some(solo) = &shared.solo {
            check_len(&commands)?;
            return match solo.submit(count, commands.clone()) {
                Err(GroupError::Panicked {
                    command, message, ..
                }) => Err(shared.program().panic_error(&commands, command, message)),
                outputs => finish.finish(check_events(&outputs?)?),
            };
        }
        let began = rt::now();
        let span = command_span(&shared);
        let mut timing = begin(&shared, &shared.commands, began)
            .inspect_err(|error| _ = conclude(&span, Some(error)))?;
        let pending_command = span.around(|| match count {
            1 if permit.is_none() && principal.is_none() => {
                PendingCommand::of_one(shared.clone(), commands)
            }
            _ => PendingCommand::new(shared.clone(), count, commands)
                .map(|pending| pending.under(permit, principal)),
        });
        let mut pending_command =
            pending_command.inspect_err(|error| _ = timing.end(conclude(&span, Some(error))))?;
        let executed = {
            // Both waits share one future, because dropping the future loses its position in the
            // queue.
            let mut outcome = pin!(pending_command.outcome());
            match wait_for(&shared, outcome.as_mut(), timeout).await {
                // A long wait is rare. The box keeps the future of each call small.
                Err(GaveUp::Late) => wait_longer(&shared, outcome, began, timeout)
                    .boxed()
                    .await
                    .ok_or(GaveUp::Late),
                executed => executed,
            }
        };
        let result = match executed {
            Ok(outputs) => outputs.and_then(|outputs| finish.finish(check_events(&outputs)?)),
            Err(_) if pending_command.is_sent() => {
                let finish = finish.defer();
                let executing = async move {
                    let _connected = connected;
                    finish(check_events(&pending_command.outcome().await?)?)
                };
                let pending = Pending::new(executing.boxed(), timeout, shared.tasks());
                let cause = shared.obstacle().map(|obstacle| obstacle.to_string());
                Err(GroupError::Timeout(pending.because(cause)))
            }
            Err(GaveUp::Absent) => Err(GroupError::UnknownKey(shared.name().into())),
            Err(GaveUp::Late) => Err(unsent(&shared, began, pending_command.waits_for_room())),
        };
        metrics::command_ended(timing.end(conclude(&span, result.as_ref().err())));
        result
    }

    /// Waits until the local replica can serve a linearizable read. Returns the number of entries that the
    /// state must hold for that read.
    pub(crate) async fn read(&self) -> Result<u64, GroupError> {
        if self.shared.solo.is_some() {
            return Ok(0);
        }
        let began = rt::now();
        let mut timing = begin(&self.shared, &self.shared.queries, began)?;
        let ready = self.answered(began, self.catch_up()).await;
        let result = ready.unwrap_or_else(|_| Err(unanswered(&self.shared, began)));
        if result.is_ok() {
            self.shared.note_loaded();
        }
        metrics::query_ended(timing.end(verdict(result.as_ref().err())));
        result
    }

    /// Catches up with the log, unless the turn of a leader task ends first.
    async fn catch_up(&self) -> Result<u64, GroupError> {
        let Some(permit) = &self.permit else {
            return ClientSession::catch_up_restored(&self.shared).await;
        };
        tokio::select! {
            biased;
            () = permit.revoked.cancelled() => Err(GroupError::LeadLost { may_be_applied: false }),
            entries = Box::pin(ClientSession::catch_up(&self.shared)) => entries,
        }
    }

    /// Waits for an answer until the timeout. If the wait is long, logs the obstacle.
    async fn answered<T>(
        &self,
        began: Instant,
        answer: impl Future<Output = T>,
    ) -> Result<T, GaveUp> {
        let mut answer = pin!(answer);
        match wait_for(&self.shared, answer.as_mut(), self.timeout).await {
            Err(GaveUp::Late) => wait_longer(&self.shared, answer, began, self.timeout)
                .await
                .ok_or(GaveUp::Late),
            answered => answered,
        }
    }

    /// Asks a member for the answer to an encoded query.
    pub(crate) async fn query<T: DeserializeOwned>(&self, query: Bytes) -> Result<T, GroupError> {
        decode_all(&self.boxed_answer(query).await?)
    }

    /// Boxes `answer`, so that a user's crate does not compile it.
    fn boxed_answer(&self, query: Bytes) -> BoxFuture<'_, Result<Bytes, GroupError>> {
        Box::pin(async move { self.answer(&query).await })
    }

    pub(super) async fn answer(&self, query: &Bytes) -> Result<Bytes, GroupError> {
        if let Some(solo) = &self.shared.solo {
            let (answer, cursor) = solo.query(query)?;
            if let Some(cursor) = cursor.filter(|_| with_cursor::is_wanted(self.shared.id())) {
                with_cursor::record(cursor);
            }
            return Ok(answer);
        }
        let began = rt::now();
        let mut timing = begin(&self.shared, &self.shared.queries, began)?;
        let result = match self
            .answered(began, ClientSession::query(&self.shared, query))
            .await
        {
            Ok(answered) => answered.and_then(|answer| self.bytes_of(answer)),
            Err(GaveUp::Absent) => Err(GroupError::UnknownKey(self.shared.name().into())),
            Err(GaveUp::Late) => Err(unanswered(&self.shared, began)),
        };
        metrics::query_ended(timing.end(verdict(result.as_ref().err())));
        result
    }

    /// Sends a query that a member holds until it has news. The wait is no latency, so it enters no metric.
    pub(crate) async fn held_query(&self, query: Bytes) -> Result<Bytes, GroupError> {
        let began = rt::now();
        let limit = self.timeout.saturating_add(MAX_WAIT);
        let query = Bytes::from([&HELD[..], &query[..]].concat());
        match rt::timeout(limit, ClientSession::query(&self.shared, &query)).await {
            Ok(answer) => self.bytes_of(answer?),
            Err(_) => Err(unanswered(&self.shared, began)),
        }
    }

    /// Returns the encoded answer to a query, or the reason why the member has none.
    pub(super) fn bytes_of(&self, answer: Result<Answer, Unanswered>) -> Result<Bytes, GroupError> {
        match answer {
            Ok(answer) => Ok(answer.bytes),
            Err(Unanswered::Unknown { query, peer }) => Err(match query {
                Some(query) => self.shared.unsupported(query, peer),
                None => GroupError::Refused(Refusal::Machine),
            }),
            Err(Unanswered::Panicked(message)) => Err(GroupError::QueryPanicked(message)),
            Err(Unanswered::Encoding(why)) => Err(GroupError::ResultEncoding(why)),
        }
    }
}

impl fmt::Debug for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Caller")
            .field("group", &self.shared.name())
            .finish_non_exhaustive()
    }
}

/// Commands that are sent as one entry once the call is awaited.
pub(super) struct Call {
    pub(super) caller: Caller,
    pub(super) count: u32,
    /// The encoded commands, or the reason why the call fails without being sent.
    pub(super) commands: Result<Bytes, GroupError>,
}

impl Call {
    /// Applies the commands. `decode` decodes their outputs.
    pub(super) async fn run<T: Send + 'static>(
        self,
        decode: impl FnOnce(&[u8]) -> Result<T, GroupError> + Send + 'static,
    ) -> Result<T, GroupError> {
        let mut finisher = Finisher {
            decode: Some(decode),
            value: None,
        };
        match self.run_erased(&mut finisher).await {
            Ok(()) => Ok(finisher
                .value
                .expect("a call that succeeds has decoded its outputs")),
            Err(error) => Err(error),
        }
    }

    /// The box keeps the large future out of the caller's crate. It also costs less than the moves of that future.
    fn run_erased(self, finish: &mut dyn Finish) -> BoxFuture<'_, Result<(), GroupError>> {
        match self.commands {
            Ok(commands) => Box::pin(self.caller.submit(self.count, commands, finish)),
            Err(error) => Box::pin(std::future::ready(Err(error))),
        }
    }
}

/// Returns the outputs, unless they report a lost event.
fn check_events(outputs: &[u8]) -> Result<&[u8], GroupError> {
    match lost_event::find(outputs) {
        Some(why) => Err(GroupError::ResultEncoding(format!(
            "the command was applied, but {why}"
        ))),
        None => Ok(outputs),
    }
}

/// Starts to time a call, or counts it and returns its error if the group rejects calls.
#[inline]
fn begin<'a>(
    shared: &LocalGroup,
    tally: &'a Tally,
    began: Instant,
) -> Result<Timing<'a>, GroupError> {
    let Some(error) = shared.fails_fast() else {
        return Ok(tally.begin(began));
    };
    tally.record(verdict(Some(&error)), Duration::ZERO);
    Err(error)
}

fn command_span(shared: &LocalGroup) -> RpcSpan {
    let span = RpcSpan::client(
        TraceContext::current_sampled().as_ref(),
        shared.name(),
        "command",
    );
    span.set("mosaik.group", shared.name());
    span
}

/// Notes the outcome of a command in its span, and returns it.
fn conclude(span: &RpcSpan, error: Option<&GroupError>) -> Verdict {
    let verdict = verdict(error);
    span.set_outcome(verdict.name(), verdict.is_error());
    verdict
}

/// The outcome under which a call is counted.
fn verdict(error: Option<&GroupError>) -> Verdict {
    match error {
        None => Verdict::Ok,
        Some(GroupError::Busy) => Verdict::Busy,
        Some(GroupError::Timeout(_)) => Verdict::TimedOut,
        Some(
            GroupError::Unavailable(_)
            | GroupError::Superseded { .. }
            | GroupError::LeadLost { .. }
            | GroupError::Stopped { .. }
            | GroupError::Closed { .. },
        ) => Verdict::Unavailable,
        Some(GroupError::Panicked { .. } | GroupError::QueryPanicked(_)) => Verdict::Panicked,
        Some(_) => Verdict::Failed,
    }
}

/// Why a call has stopped waiting.
enum GaveUp {
    Late,
    Absent,
}

/// Waits for the first part of the timeout. While a client has no route, it asks its locator whether the group exists.
async fn wait_for<F: Future + Unpin>(
    shared: &LocalGroup,
    mut answer: F,
    timeout: Duration,
) -> Result<F::Output, GaveUp> {
    let mut unknown = None;
    let answer = std::future::poll_fn(|cx| {
        if let Poll::Ready(answer) = Pin::new(&mut answer).poll(cx) {
            return Poll::Ready(Ok(answer));
        }
        match shared.locator.as_ref().filter(|_| !shared.is_led()) {
            Some(check) => unknown
                .get_or_insert_with(|| check.unknown())
                .as_mut()
                .poll(cx)
                .map(|()| Err(GaveUp::Absent)),
            None => Poll::Pending,
        }
    });
    rt::timeout(timeout.min(PATIENCE), answer)
        .await
        .unwrap_or(Err(GaveUp::Late))
}

/// Logs the obstacle, then waits for the rest of the timeout, which a founding may extend.
async fn wait_longer<F: Future + Unpin>(
    shared: &LocalGroup,
    mut answer: F,
    began: Instant,
    timeout: Duration,
) -> Option<F::Output> {
    if timeout > PATIENCE {
        shared.report_wait();
    }
    while let Some(rest) = timeout.checked_sub(shared.timeout_start(began).elapsed())
        && !rest.is_zero()
    {
        if let Ok(answer) = rt::timeout(rest, &mut answer).await {
            return Some(answer);
        }
    }
    None
}

/// The error for a command that timed out before it was sent.
fn unsent(shared: &LocalGroup, began: Instant, waits_for_room: bool) -> GroupError {
    match shared.why_unavailable(began) {
        None if waits_for_room => GroupError::Busy,
        reason => GroupError::Unavailable(reason.unwrap_or(Unavailable::NoLeader { cause: None })),
    }
}

/// The error for a query that timed out. A known leader that does not answer counts as no leader.
fn unanswered(shared: &LocalGroup, began: Instant) -> GroupError {
    GroupError::Unavailable(
        shared
            .why_unavailable(began)
            .unwrap_or(Unavailable::NoLeader { cause: None }),
    )
}

/// Appends the encoded `value` to `bytes`.
pub(crate) fn append(
    rules: &Rules,
    mut bytes: Vec<u8>,
    value: &dyn Encodable,
) -> Result<Vec<u8>, GroupError> {
    match write_checked(value, rules, &mut bytes) {
        Ok(_) => Ok(bytes),
        Err(error) => Err(unencodable(value.type_name(), &error)),
    }
}

/// Appends the encoded arguments of the command or query `number` to `bytes`.
pub(crate) fn append_arguments(
    rules: &Rules,
    mut bytes: Vec<u8>,
    number: u64,
    arguments: &dyn Encodable,
) -> Result<Vec<u8>, GroupError> {
    let start = bytes.len();
    let checked = write_checked(arguments, rules, &mut bytes).and_then(|remarks| {
        rules.check_written(number, &bytes[start..], remarks.units, &|rules, out| {
            wire::write_erased(arguments, rules, out)
        })
    });
    checked.map_err(|error| unencodable(arguments.type_name(), &error))?;
    Ok(bytes)
}

fn unencodable(type_name: &str, error: &Unwritable) -> GroupError {
    GroupError::ArgumentEncoding(format!(
        "{error} (type `{type_name}`); if a part is meant for JSON, wrap it as `mosaik::json::Json<T>`"
    ))
}

/// The error for a batch with too many commands.
pub(crate) fn too_many(len: usize) -> GroupError {
    GroupError::TooLarge {
        len,
        limit: MAX_COMMANDS as usize,
        unit: "commands",
    }
}

/// Decodes a value and rejects trailing bytes.
pub(crate) fn decode_all<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, GroupError> {
    match wire::decode(bytes) {
        Ok(value) => Ok(value),
        Err(error) => Err(undecodable(type_name::<T>(), bytes, error)),
    }
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), GroupError> {
    wire::decode_first(bytes).map_err(|error| undecodable(type_name::<T>(), bytes, error))
}

fn undecodable(type_name: &str, bytes: &[u8], error: DecodeError) -> GroupError {
    GroupError::ResultEncoding(match error {
        _ if bytes.is_empty() => format!(
            "the command was applied, but its result cannot be sent: look for serde attributes in `{type_name}` that \
             skip a field or a variant"
        ),
        DecodeError::Malformed(cause) => cause.to_string(),
        error => error.to_string(),
    })
}

fn finished(rest: &[u8]) -> Result<(), GroupError> {
    if rest.is_empty() {
        return Ok(());
    }
    let extra = DecodeError::Trailing { extra: rest.len() };
    Err(GroupError::ResultEncoding(extra.to_string()))
}

#[cfg(test)]
mod tests {

    use std::assert_matches;

    use mosaik_base::{
        id::{MemberId, PeerId},
        rt::Tasks,
    };
    use mosaik_groups::common::status::Phase;

    use super::*;

    /// Maximum number of commands in flight.
    const ROOM: usize = 2048;

    fn pending_command(shared: &Arc<LocalGroup>) -> PendingCommand {
        PendingCommand::new(shared.clone(), 1, Bytes::from_static(b"?")).unwrap()
    }

    fn set(shared: &LocalGroup, phase: Phase, unavailable: Option<Unavailable>) {
        let mut status = shared.status().borrow().clone();
        (status.phase, status.unavailable) = (phase, unavailable);
        shared.set_status(status);
    }

    #[tokio::test(start_paused = true)]
    async fn unsent_call_timeout_reports_obstacle() {
        let tasks = Tasks::new(tracing::Span::none());
        let shared = LocalGroup::new("g", PeerId::from_bytes([1; 32]), Vec::new(), &tasks);
        let called = || async {
            let caller = Caller {
                shared: shared.clone(),
                timeout: Duration::from_secs(10),
                connected: None,
                permit: None,
                principal: None,
            };
            caller.run(1, Bytes::from_static(b"?"), |_| Ok(())).await
        };
        // Permits are free, but there is no route to a leader and no known cause.
        set(&shared, Phase::Voter, None);
        let lost = called().await;
        let no_leader = matches!(
            lost,
            Err(GroupError::Unavailable(Unavailable::NoLeader { .. }))
        );
        assert!(no_leader, "{lost:?}");

        let mut before: Vec<_> = (0..ROOM).map(|_| pending_command(&shared)).collect();
        for pending_command in &mut before {
            assert!(pending_command.outcome().now_or_never().is_none());
            assert!(!pending_command.waits_for_room());
        }
        let busy = called().await;
        assert_matches!(busy, Err(GroupError::Busy));
        // The permits are exhausted because the group cannot answer.
        let reason = Unavailable::NoQuorum {
            have: 1,
            need: 2,
            missing: Vec::new(),
        };
        set(&shared, Phase::Voter, Some(reason.clone()));
        let minority = called().await;
        assert_matches!(&minority, Err(GroupError::Unavailable(why)) if *why == reason);
        set(&shared, Phase::Opening, None);
        let unfounded = called().await;
        let not_founded = matches!(
            unfounded,
            Err(GroupError::Unavailable(Unavailable::NotFounded))
        );
        assert!(not_founded, "{unfounded:?}");

        set(&shared, Phase::Voter, None);
        drop(before.pop());
        let admitted = called().await;
        let no_leader = matches!(
            admitted,
            Err(GroupError::Unavailable(Unavailable::NoLeader { .. }))
        );
        assert!(no_leader, "{admitted:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn unsent_call_names_unreachable_leader() {
        let tasks = Tasks::new(tracing::Span::none());
        let shared = LocalGroup::new("g", PeerId::from_bytes([1; 32]), Vec::new(), &tasks);
        let leader = MemberId {
            peer: PeerId::from_bytes([2; 32]),
            boot: 1,
        };
        set(
            &shared,
            Phase::Voter,
            Some(Unavailable::NoLeader { cause: None }),
        );
        shared
            .status()
            .send_modify(|status| status.leader = Some(leader));

        let error = unsent(&shared, rt::now(), false);
        let GroupError::Unavailable(Unavailable::NoLeader { cause }) = error else {
            panic!("{error}");
        };
        let expected = format!("the leader {} cannot be reached", leader.peer.short());
        assert_eq!(cause, Some(expected));
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_call_keeps_its_place_in_the_queue() {
        let tasks = Tasks::new(tracing::Span::none());
        let shared = LocalGroup::new("g", PeerId::from_bytes([1; 32]), Vec::new(), &tasks);
        set(&shared, Phase::Voter, None);
        let mut before: Vec<_> = (0..ROOM).map(|_| pending_command(&shared)).collect();
        for pending_command in &mut before {
            assert!(pending_command.outcome().now_or_never().is_none());
        }
        let called = async |after: Duration, timeout: Duration| {
            rt::sleep(after).await;
            let caller = Caller {
                shared: shared.clone(),
                timeout,
                connected: None,
                permit: None,
                principal: None,
            };
            caller.run(1, Bytes::from_static(b"?"), |_| Ok(())).await
        };
        let second = Duration::from_secs(1);
        let make_room = async {
            rt::sleep(PATIENCE + second / 2).await;
            drop(before.pop());
        };
        // The later call times out while the earlier call still holds the permit.
        let (earlier, later, ()) = tokio::join!(
            called(Duration::ZERO, PATIENCE * 2),
            called(second, PATIENCE + second * 2),
            make_room
        );
        let no_leader = matches!(
            earlier,
            Err(GroupError::Unavailable(Unavailable::NoLeader { .. }))
        );
        assert!(no_leader, "{earlier:?}");
        assert_matches!(later, Err(GroupError::Busy));
    }
}
