//! Follows the events that a group's commands emit.
//!
//! A follower here is a reader of events, and is unrelated to Raft's followers. It reads pages from a replica's *journal*, which
//! holds the events of recent log entries.

use std::{
    collections::VecDeque,
    fmt,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::{
    FutureExt as _, Stream, StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream, Fuse, FusedStream},
};
use mosaik_base::{
    error_text::ErrorText,
    rt,
    schema::{Plan, Schema},
    wire,
};
use mosaik_groups::{
    client::{
        pages::{FOLLOW_FROM, next_page},
        session::ClientSession,
        with_cursor,
    },
    common::error::{GroupError, Unsupported},
    common::version::Version,
    message::client::Unanswered,
    proto::{
        cursor::Cursor,
        journal::{Emitted, Page, each_event},
    },
    remote::{Detour, Dialer},
};
use serde::de::DeserializeOwned;

use super::{
    caller::{Caller, decode_all},
    condition::When,
    group::Group,
    group_client::GroupClient,
};

/// A state whose commands emit events. `#[mosaik::group(event = …)]` implements this trait.
#[diagnostic::on_unimplemented(
    message = "`{Self}` declares no events",
    note = "name their type with `#[mosaik::group(event = …)]`"
)]
pub trait Emits {
    /// The type of the events.
    type Event: DeserializeOwned + Send + 'static;
}

/// One step of a [`Follower`]. To continue after a restart, save the follower's
/// [cursor](Follower::cursor).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Followed<E> {
    /// The events of one log entry.
    Events {
        /// The version of the state after the entry.
        version: Version,
        /// At least one event, in the order of emission.
        events: Vec<E>,
    },
    /// Events up to this version are not available, or the group has another charter now. Read the
    /// state again, with [`Group::with_cursor`]. The events after this version follow.
    ///
    /// The usual cause is a reader that has fallen so far behind that no member has its next events any more.
    /// A reader also gets a reset in these cases:
    ///
    /// - The events were saved by an earlier release of your program, and this release can't read their type.
    /// - An emitted value doesn't fit the declared type, like `-1` for a `u64`.
    /// - One log entry has emitted more than 8 MiB.
    /// - The group has lost acknowledged commands whose events the reader has seen.
    /// - The state was imported, or the group has formed a new cluster.
    Reset(Version),
}

const ONE_QUERY: &str = "`with_cursor` takes exactly one query of its own group";

impl<M: Emits> Group<M> {
    /// Streams the events after `cursor`, in log order and without duplicates.
    ///
    /// Begin with [`Cursor::START`], a [saved](Follower::cursor) cursor, or the result of [`with_cursor`](Self::with_cursor).
    /// If the cursor is of another charter or import, the first step is a reset.
    ///
    /// The replica keeps up to 128 MiB of events. After a restart, a durable replica has the events of
    /// its log, with at most 64 MiB from before its snapshot. A slow [`Follower`] never delays the group,
    /// and gets [`Followed::Reset`] instead. If only other members have the events, the event follower takes
    /// them from there.
    ///
    /// The events in memory count towards the node's `Builder::event_memory`. Those that are saved with a
    /// snapshot cover at most the last 10,000 log entries.
    ///
    /// If a release can't read the event type of its `previous` state, following fails on events from before
    /// the schema migration. Read the state with [`with_cursor`](Self::with_cursor), and follow from there.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run<M: mosaik::groups::Emits>(market: mosaik::Group<M>, saved: mosaik::groups::Cursor) -> anyhow::Result<()> {
    /// let mut follower = market.follow_from(saved);
    /// let step = follower.recv().await?;
    /// // Store this together with the effects of `step`, and pass it in after a restart.
    /// let saved = follower.cursor();
    /// # Ok(()) }
    /// ```
    #[doc(alias("change data capture", "event sourcing"))]
    pub fn follow_from(&self, cursor: Cursor) -> Follower<M::Event> {
        Follower::new(self.caller(), self.dialer(), cursor)
    }

    /// Runs one query of this group, such as `group.orders()`, and returns its answer with the cursor
    /// of the state that gave it. [`follow_from`](Self::follow_from) then yields exactly the later events.
    ///
    /// # Errors
    /// The errors of the query.
    ///
    /// # Panics
    /// Panics if `query` succeeds without running exactly one linearizable query of this group.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe, because it only reads.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run<M: mosaik::groups::Emits + Clone>(market: mosaik::Group<M>) -> anyhow::Result<()> {
    /// // Take a copy of the state, and then keep it current without missing an event.
    /// let (copy, cursor) = market.with_cursor(market.read(|state| state.clone())).await?;
    /// let updates = market.follow_from(cursor);
    /// # Ok(()) }
    /// ```
    pub async fn with_cursor<T>(
        &self,
        query: impl Future<Output = Result<T, GroupError>>,
    ) -> Result<(T, Cursor), GroupError> {
        let (answer, cursor) = with_cursor::scope(self.id(), Box::pin(query)).await;
        Ok((answer?, cursor.expect(ONE_QUERY)))
    }
}

impl<M: Emits> GroupClient<M> {
    /// Like [`Group::follow_from`]. If the serving member fails, another member continues.
    pub fn follow_from(&self, cursor: Cursor) -> Follower<M::Event> {
        let caller = self.caller();
        let dialer = caller
            .connected
            .as_ref()
            .map(|connected| connected.dialer());
        Follower::new(caller, dialer, cursor)
    }

    /// Runs one query of this group, such as `group.orders()`, and returns its answer with the cursor
    /// of the state that gave it. [`follow_from`](Self::follow_from) then yields exactly the later events.
    ///
    /// # Errors
    /// The errors of the query.
    ///
    /// # Panics
    /// Panics if `query` succeeds without running exactly one linearizable query of this group.
    pub async fn with_cursor<T>(
        &self,
        query: impl Future<Output = Result<T, GroupError>>,
    ) -> Result<(T, Cursor), GroupError> {
        let (answer, cursor) = with_cursor::scope(self.id(), Box::pin(query)).await;
        Ok((answer?, cursor.expect(ONE_QUERY)))
    }
}

/// A [`Stream`] of a group's events. It waits while the group is unavailable, and ends after an error.
#[must_use = "a follower does nothing unless polled"]
pub struct Follower<E> {
    steps: Fuse<BoxStream<'static, Step<E>>>,
    cursor: Cursor,
}

type Step<E> = Result<(Followed<E>, Cursor), GroupError>;

impl<E> Follower<E> {
    rt::next_method! {
        /// The next step, or `None` after an error. Cancel-safe.
    }

    /// The place after the last step that this follower has yielded. Save the cursor together with
    /// the effects of that step, and resume with [`Group::follow_from`].
    pub fn cursor(&self) -> Cursor {
        self.cursor
    }
}

impl<E: DeserializeOwned + Send + 'static> Follower<E> {
    pub(super) fn new(caller: Caller, dialer: Option<Arc<Dialer>>, cursor: Cursor) -> Self {
        let reading = Reading::new(caller, dialer, cursor, Some(Schema::resolve::<E>));
        let steps = stream::try_unfold(reading, |mut reading| async move {
            let step = match reading.next().await? {
                Some((index, events)) => Followed::Events {
                    version: Version(index),
                    events: reading
                        .decode(&events)
                        .map_err(|why| GroupError::ResultEncoding(why.into()))?,
                },
                None => Followed::Reset(Version(reading.from.after)),
            };
            let (Followed::Events { version, .. } | Followed::Reset(version)) = &step;
            let cursor = Cursor {
                after: version.0,
                ..reading.from
            };
            Ok(Some(((step, cursor), reading)))
        });
        Self {
            steps: steps.boxed().fuse(),
            cursor,
        }
    }

    /// Waits for the events of the next log entry, or for a reset if events are missing.
    ///
    /// Events come from committed commands, in log order. The call keeps waiting while the group is
    /// unavailable.
    ///
    /// # Errors
    ///
    /// Fails if the handle is closed or was rejected, or if this binary cannot decode an event. The
    /// follower has then ended, and later calls return [`GroupError::Closed`].
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe. If another branch of a `select!` completes first, nothing has
    /// been consumed.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(mut follower: mosaik::groups::Follower<String>) -> anyhow::Result<()> {
    /// use mosaik::groups::Followed;
    ///
    /// match follower.recv().await? {
    ///     Followed::Events { events, .. } => println!("{events:?}"),
    ///     Followed::Reset(_) => println!("events were missed: read the state again"),
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn recv(&mut self) -> Result<Followed<E>, GroupError> {
        self.next().await.unwrap_or(Err(GroupError::Closed {
            may_be_applied: false,
        }))
    }
}

impl<E> Stream for Follower<E> {
    type Item = Result<Followed<E>, GroupError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.steps.poll_next_unpin(cx).map_ok(|(step, cursor)| {
            self.cursor = cursor;
            step
        })
    }
}

impl<E> FusedStream for Follower<E> {
    fn is_terminated(&self) -> bool {
        self.steps.is_done()
    }
}

impl<E> fmt::Debug for Follower<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Follower").finish_non_exhaustive()
    }
}

/// How often the local journal was emptied because its events may have been wrong.
fn discards(caller: &Caller) -> Option<u64> {
    let (journal, _) = caller.shared.program().events()?;
    Some(rt::lock(journal).discards)
}

/// The state of a follower, without its type.
pub(super) struct Reading {
    caller: Caller,
    dialer: Option<Arc<Dialer>>,
    /// A connection to another member, while that member supplies events that the usual source lacks.
    detour: Option<Detour>,
    /// The result of `discards` at the start or at the last reset.
    discards: Option<u64>,
    /// The place from which the next page is read.
    pub(super) from: Cursor,
    /// The entries of the last page that were not returned yet.
    entries: VecDeque<Emitted>,
    /// The encoded schema of `entries`, and a plan if this program has another type.
    pub(super) schema: Bytes,
    plan: Option<Plan>,
    /// `None` if the events are read by the schema that they were written in.
    resolve: Option<Resolve>,
}

type Resolve = fn(&Schema, &Schema) -> Result<Plan, ErrorText>;

impl Reading {
    pub(super) fn new(
        caller: Caller,
        dialer: Option<Arc<Dialer>>,
        from: Cursor,
        resolve: Option<Resolve>,
    ) -> Self {
        Self {
            discards: discards(&caller),
            caller,
            dialer,
            detour: None,
            from,
            entries: VecDeque::new(),
            schema: Bytes::new(),
            plan: None,
            resolve,
        }
    }

    /// Returns the next entry, or `None` for a reset.
    pub(super) fn next(&mut self) -> BoxFuture<'_, Result<Option<Emitted>, GroupError>> {
        async move {
            tokio::task::consume_budget().await;
            while self.entries.is_empty() {
                let (page, next) = self.page().await?;
                if !page.schema.is_empty() && page.schema != self.schema {
                    self.plan = self
                        .plan_for(&page.schema)
                        .map_err(|why| GroupError::ResultEncoding(why.into()))?;
                    self.schema = page.schema;
                }
                (self.from, self.entries) = (next, page.entries);
                if page.is_reset {
                    return Ok(None);
                }
            }
            Ok(self.entries.pop_front())
        }
        .boxed()
    }

    /// Returns the next page. Accepts a reset only if no other member has the events.
    async fn page(&mut self) -> Result<(Page, Cursor), GroupError> {
        if let Some(detour) = &self.detour
            && let Some(page) = detour.page(self.from).await
        {
            return Ok(page);
        }
        self.detour = None;
        let (page, next) = self.own_page().await?;
        let shared = &self.caller.shared;
        let now = discards(&self.caller);
        let is_client = self.caller.connected.is_some();
        if (page.is_reset || is_client) && std::mem::replace(&mut self.discards, now) != now {
            // The follower may have seen wrong events, which no other member can correct.
            return Ok(match page.is_reset {
                true => (page, next),
                false => (Page::empty(true, self.from.into()), self.from),
            });
        }
        if page.is_reset
            && let Some(dialer) = &self.dialer
            && let Some((detour, page)) =
                Detour::find(dialer, shared, self.from, next).boxed().await
        {
            self.detour = Some(detour);
            return Ok(page);
        }
        Ok((page, next))
    }

    /// Returns the next page of the local replica, or of the member that serves the client.
    async fn own_page(&mut self) -> Result<(Page, Cursor), GroupError> {
        let shared = &self.caller.shared;
        let (journal, _) = shared.program().events().ok_or_else(|| shared.gone())?;
        let mut routes = shared.routes();
        if self.caller.connected.is_none() {
            let catch_up = ClientSession::read(shared).map(|read| read.is_ok());
            let page = async {
                // The application may read the local state after any step, so that state must be loaded first.
                if !shared.is_loaded() {
                    When::new(shared.clone(), None).loaded().await;
                }
                next_page(journal, shared.progress(), self.from, catch_up).await
            };
            return tokio::select! {
                biased;
                page = page => Ok(page),
                () = routes.wait_for(Result::is_err).map(drop) => Err(shared.gone()),
            };
        }
        // The member leaves the events' schema out of the page if it has this digest.
        let known = *blake3::hash(&self.schema).as_bytes();
        let request = wire::encode(&(FOLLOW_FROM.to_le_bytes(), self.from, known));
        let request =
            Bytes::from(request.map_err(|error| GroupError::ArgumentEncoding(error.to_string()))?);
        loop {
            match ClientSession::query(shared, &request).await {
                Ok(Ok(answer)) => return decode_all(&answer.bytes),
                Ok(Err(Unanswered::Unknown { peer, .. })) => {
                    return Err(GroupError::Unsupported(Box::new(Unsupported {
                        command: "follow".into(),
                        peer,
                        schema: None,
                        non_exhaustive: (),
                    })));
                }
                Ok(Err(Unanswered::Panicked(why) | Unanswered::Encoding(why))) => {
                    return Err(GroupError::ResultEncoding(why));
                }
                Err(error) if error.is_transient() => {
                    routes.changed().await.map_err(|_| shared.gone())?
                }
                Err(error) => return Err(error),
            }
        }
    }

    fn plan_for(&self, written: &Bytes) -> Result<Option<Plan>, ErrorText> {
        let own = self.caller.shared.program().events().map(|(_, own)| own);
        let decode = |bytes| Schema::decode(bytes).map_err(ErrorText::of);
        own.filter(|own| *own != written)
            .zip(self.resolve)
            .map(|(own, resolve)| resolve(&decode(own)?, &decode(written)?))
            .transpose()
    }

    fn decode<E: DeserializeOwned>(&self, bytes: &[u8]) -> Result<Vec<E>, ErrorText> {
        each_event(bytes)
            .map(|event| {
                let event = event.map_err(ErrorText::of)?;
                match &self.plan {
                    Some(plan) => plan.decode(event),
                    None => wire::decode(event).map_err(ErrorText::of),
                }
            })
            .collect()
    }
}
