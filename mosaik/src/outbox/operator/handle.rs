//! Lists, shows, retries, skips and resumes.
//!
//! Each command of a mend names the position that the operator has seen. So an interrupted or repeated mend does no harm.

use std::{
    fmt,
    sync::{Arc, Mutex},
    time::{Duration, UNIX_EPOCH},
};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use mosaik_base::{
    compact::{VecMap, VecSet},
    rt::{Pace, lock},
    status::suggest,
};
use tokio_util::task::TaskTracker;

use super::{
    connection::Connection,
    view::{Condition, Message, OperatorError, OutboxView},
};
use crate::{
    groups::{Groups, layer::LastImport},
    operator::Settings,
    outbox::{
        message::{Change, Holding, Listed, Order, Page, READ, RECEIPT, Read, TO_KEYS},
        presence::{ABSENT, is_absent},
        state::{
            gaps::{describe_forgotten, forgotten_before},
            inbox::{LinkId, Progress, Receipt},
            lanes::split_lane,
            ledger::{Head, Mark},
            position::{Block, Position},
            restart::{compared_position, has_started_again},
        },
    },
};

/// The number of receivers that are asked at a time.
const MAX_ASKED: usize = 32;
/// The number of calls in flight. Each call wakes a group, and the heartbeats of hundreds of awake groups overload their hosts.
const MAX_CALLS: usize = 8;

type Result<T> = std::result::Result<T, OperatorError>;

/// A client of the outboxes of all groups. It keeps its connections, so make a new operator after a restore or a switch.
///
/// Each method takes the name of the sending group, and fails with an [`OperatorError`].
///
/// # Errors and retries
///
/// [`OperatorError::Group`] means that a call to the sending or the receiving group has failed. If
/// the method changes an outbox, its outcome is then unknown: a command that has timed out may
/// still commit, and some methods send several commands. Look at the outbox with
/// [`get`](Self::get), and repeat the call if it is still needed. Each command names the message
/// or the position that the operator has seen, so a repeated command does no harm.
pub struct Operator {
    pub(super) settings: Settings,
    connections: Mutex<VecMap<String, Arc<Connection>>>,
    pace: Arc<Pace>,
    /// The receivers of outboxes that have stored none.
    assumed: Mutex<VecMap<LinkId, String>>,
    /// The tasks that keep holds, and the pins of topics.
    pub(crate) renewals: TaskTracker,
}

impl Operator {
    /// Creates an operator for groups without keys, which waits 10 s for each answer.
    pub fn new(groups: &Groups) -> Self {
        Self {
            settings: Settings::new(groups),
            connections: Mutex::default(),
            pace: Arc::new(Pace::new(MAX_CALLS)),
            assumed: Mutex::default(),
            renewals: TaskTracker::new(),
        }
    }

    /// Sets the function that gives the key for a group's name.
    #[must_use]
    pub fn keys(mut self, key_of: impl Fn(&str) -> Option<String> + Send + Sync + 'static) -> Self {
        self.settings.key_of = Arc::new(key_of);
        self
    }

    /// Sets the time to wait for each answer.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.settings.timeout = timeout;
        self
    }

    /// The outboxes of a group. Their receivers are asked too.
    ///
    /// Once an outbox to a keyed group has lanes, they appear in its place, with names such as `orders/7`. Each method takes such a name.
    ///
    /// # Errors
    ///
    /// Fails with [`OperatorError::Group`] if the sending group cannot be queried. A receiver that
    /// doesn't respond is no error: its outbox has the condition [`Condition::Unreachable`]. The
    /// call changes nothing, so it is always safe to retry.
    pub async fn list(&self, group: &str) -> Result<Vec<OutboxView>> {
        let mut all = self.connect(group).await?.list().await?.outboxes;
        let lanes = all.iter().map(|listed| split_lane(&listed.head.name));
        let trunks =
            VecSet::from_iter(lanes.filter_map(|(name, key)| key.map(|_| name.to_owned())));
        all.retain(|listed| !trunks.contains(&listed.head.name));
        let views = stream::iter(all).map(|listed| self.examine(group, listed));
        views
            .buffered(MAX_ASKED)
            .map_ok(|(view, _)| view)
            .try_collect()
            .await
    }

    /// One outbox of a group.
    ///
    /// # Errors
    ///
    /// Fails as [`list`](Self::list) does, and with [`OperatorError::Unfit`] if the group has no
    /// such outbox.
    pub async fn get(&self, group: &str, outbox: &str) -> Result<OutboxView> {
        Ok(self.find(group, outbox).await?.0)
    }

    /// Up to `most` queued messages, from the number `from` on.
    ///
    /// # Errors
    ///
    /// Fails with [`OperatorError::Unfit`] if the group has no such outbox, or if the outbox sends to
    /// a keyed group and you have not named a lane. Fails with [`OperatorError::Group`] if the
    /// sending group cannot be queried. The call changes nothing, so it is always safe to retry.
    pub async fn messages(
        &self,
        group: &str,
        outbox: &str,
        mut from: u64,
        most: u32,
    ) -> Result<Vec<Message>> {
        let mut found = Vec::new();
        loop {
            let read = Read {
                outbox: outbox.into(),
                from,
                most: most.saturating_sub(found.len() as u32),
                wants_values: true,
            };
            let (head, page) = self.read(group, read).await?;
            if head.receiver == TO_KEYS {
                return Err(OperatorError::Unfit(format!(
                    "the outbox `{outbox}` has a lane for each key; name one, as in `{outbox}/KEY`"
                )));
            }
            let Some((last, _)) = page.last() else {
                return Ok(found);
            };
            from = last.position.number.saturating_add(1);
            found.extend(
                page.into_iter()
                    .map(|(Mark { position, sent }, json)| Message {
                        number: position.number,
                        key: position.stamp.into(),
                        sent: UNIX_EPOCH + Duration::from_millis(sent),
                        json,
                    }),
            );
        }
    }

    /// Lets a blocked message run again, and returns its number. All replicas must have the corrected program.
    ///
    /// # Errors
    ///
    /// Fails with [`OperatorError::Unfit`] if the outbox doesn't exist, is not blocked, or has
    /// changed during the call, or if its receiver cannot be asked whether it is blocked.
    ///
    /// [`OperatorError::Group`] leaves the outcome unknown; see
    /// [Errors and retries](Self#errors-and-retries).
    pub async fn retry(&self, group: &str, outbox: &str) -> Result<u64> {
        let (view, at) = self.find(group, outbox).await?;
        let Condition::Blocked { number, .. } = view.condition else {
            return Err(unfit(&view, "is not blocked"));
        };
        // The sender stores a panic of its own methods, and the receiver stores a panic of its command.
        let (head, _) = self.position(group, outbox, number).await?;
        match view.is_effect || head.block.is_some() {
            true => {
                self.order(group, Order::Outbox(view.name, Change::Retry(number)))
                    .await?
            }
            false => self.relocate(group, &view, at, at).await?,
        }
        Ok(number)
    }

    /// Gives a message up for good. On a link, that must be the next message for the receiver. An effect that is running may still
    /// succeed, but its `then` does not run. The outbox's `otherwise` gets the message.
    ///
    /// # Errors
    ///
    /// Fails with [`OperatorError::Unfit`] if the outbox doesn't exist or cannot skip this message,
    /// for example because the message is not the receiver's next one, or because the outbox waits
    /// for [`resume`](Self::resume). The error's text gives the reason.
    ///
    /// [`OperatorError::Group`] leaves the outcome unknown; see
    /// [Errors and retries](Self#errors-and-retries). If the message is gone and the receiver is
    /// still blocked, call [`retry`](Self::retry).
    pub async fn skip(&self, group: &str, outbox: &str, number: u64) -> Result<()> {
        let (view, at) = self.find(group, outbox).await?;
        // Messages that were skipped without the receiver leave a gap.
        let gone = view.sent.saturating_sub(view.backlog);
        let next = at.number.max(gone).saturating_add(1);
        let (head, position) = self.position(group, outbox, number).await?;
        match position {
            _ if self.waits_with_otherwise(group, &view).await? => {
                match number.checked_sub(1) == Some(gone) {
                    true => self.skip_through(group, outbox, number).await,
                    false => Err(unfit(&view, "waits, and can skip only its oldest messages")),
                }
            }
            _ if matches!(view.condition, Condition::Waiting { .. }) => {
                Err(unfit(&view, "waits, so resume it"))
            }
            None => Err(unfit(&view, &format!("holds no message {number}"))),
            Some(position) if view.is_effect => {
                self.check_otherwise(group, outbox).await?;
                self.order(
                    group,
                    Order::Outbox(view.name, Change::Remove(vec![position])),
                )
                .await
            }
            Some(_) if number == next && self.lacks_key(&view) => {
                self.skip_through(group, outbox, number).await
            }
            Some(_) if head.block.is_some() => Err(unfit(
                &view,
                "is blocked by a panic: correct its `otherwise`, and retry",
            )),
            Some(to) if number == next && view.applied.is_some() => {
                match self.check_otherwise(group, outbox).await? {
                    true => self.take_back(group, &view, at, to).await,
                    false => self.relocate(group, &view, at, to).await,
                }
            }
            Some(_) => Err(unfit(
                &view,
                &format!("can skip only the receiver's next message, which is {next}"),
            )),
        }
    }

    /// Gives up the messages up to the number `last`: those of an effect, or those of a lane whose key no live node has.
    /// A waiting lane with `otherwise` can give its messages up too.
    ///
    /// The key may have applied some of them before it was deleted or lost its hosts.
    ///
    /// # Errors
    ///
    /// Fails with [`OperatorError::Unfit`] if the outbox is none of these kinds, doesn't hold the
    /// message `last`, or has changed during the call. You also get that error if the group has not
    /// yet switched to the schema that declares the outbox's `otherwise`.
    ///
    /// [`OperatorError::Group`] leaves the outcome unknown; see
    /// [Errors and retries](Self#errors-and-retries). Messages are removed a page at a time, so
    /// the oldest ones may be gone after either error.
    pub async fn skip_through(&self, group: &str, lane: &str, last: u64) -> Result<()> {
        let (view, _) = self.find(group, lane).await?;
        if !view.is_effect
            && !self.lacks_key(&view)
            && !self.waits_with_otherwise(group, &view).await?
        {
            return Err(OperatorError::Unfit(format!(
                "`{lane}` is not the lane of an absent key, so it skips only one message at a time"
            )));
        }
        if self.position(group, lane, last).await?.1.is_none() {
            return Err(OperatorError::Unfit(format!(
                "the outbox `{lane}` holds no message {last}"
            )));
        }
        self.check_otherwise(group, lane).await?;
        loop {
            let (_, page) = self.read(group, marks(lane, 0, u32::MAX)).await?;
            let positions = page.iter().map(|(mark, _)| mark.position);
            let positions = Vec::from_iter(positions.filter(|position| position.number <= last));
            let is_done = positions
                .last()
                .is_none_or(|position| position.number == last);
            self.order(group, Order::Outbox(lane.into(), Change::Remove(positions)))
                .await?;
            if is_done {
                return Ok(());
            }
        }
    }

    /// Lets a waiting link deliver from the message `first` on. The earlier messages are dropped.
    ///
    /// # Errors
    ///
    /// Fails with [`OperatorError::Unfit`] if the outbox doesn't exist, doesn't wait, or has changed
    /// during the call, or if it cannot resume at `first`. In the last case, the error's text gives
    /// the range of numbers that you can use.
    ///
    /// [`OperatorError::Group`] leaves the outcome unknown; see
    /// [Errors and retries](Self#errors-and-retries).
    pub async fn resume(&self, group: &str, outbox: &str, first: u64) -> Result<()> {
        let (view, at) = self.find(group, outbox).await?;
        if !matches!(view.condition, Condition::Waiting { .. }) {
            return Err(unfit(&view, "does not wait"));
        }
        let (head, to) = self.position(group, outbox, first.wrapping_sub(1)).await?;
        let [least, most] =
            [head.dropped, head.last].map(|position| position.number.saturating_add(1));
        // The message before `first` may have been skipped without the receiver.
        let to = to.or((least..=most).contains(&first).then_some(head.dropped));
        let to = to.ok_or_else(|| {
            unfit(
                &view,
                &format!("can resume only at a message from {least} to {most}"),
            )
        })?;
        self.relocate(group, &view, at, to).await?;
        if head.former.is_some()
            && let Some(receiver) = view.to.clone()
        {
            self.accept_forgotten_gaps(group, outbox, &receiver).await?;
            let confirmation = Change::Confirm(receiver);
            self.order(group, Order::Outbox(view.name.clone(), confirmation))
                .await?;
        }
        Ok(())
    }

    /// Releases the holds that a group has imported with a backup. Call this once all groups of that backup are restored.
    ///
    /// # Errors
    ///
    /// Fails with [`OperatorError::Group`] if a call to the group fails. The holds may then have been
    /// released or not. It is safe to call again, because the call does nothing in a group without
    /// such holds.
    pub async fn end_restore(&self, group: &str) -> Result<()> {
        if self.is_restoring(group).await? {
            self.connect(group)
                .await?
                .order(Order::Holds(Holding::EndRestore))
                .await?;
        }
        Ok(())
    }

    /// Names the receiver of an outbox or a lane. Before the first message, only the sender's leader knows that group.
    #[cfg(feature = "cli")]
    pub(crate) fn assume_receiver(&self, group: &str, outbox: &str, to: String) {
        lock(&self.assumed).insert((group.into(), outbox.into()), to);
    }

    pub(crate) async fn is_restoring(&self, group: &str) -> Result<bool> {
        let listing = self.connect(group).await?.list().await?;
        Ok(listing
            .outboxes
            .iter()
            .any(|listed| listed.head.is_restoring))
    }

    pub(super) async fn connect(&self, group: &str) -> Result<Arc<Connection>> {
        if let Some(known) = lock(&self.connections).get(group) {
            return Ok(known.clone());
        }
        let opening = Connection::open(self.settings.reach(group), group, self.pace.clone());
        let connection = Arc::new(Box::pin(opening).await?);
        lock(&self.connections).insert(group.into(), connection.clone());
        Ok(connection)
    }

    /// Drops the restored messages whose fate the receiver has forgotten. The lane itself handles the later gaps.
    async fn accept_forgotten_gaps(&self, group: &str, lane: &str, to: &str) -> Result<()> {
        let receipt: Receipt = self.connect(to).await?.ask(RECEIPT, &(group, lane)).await?;
        let Some(number) = forgotten_before(&receipt.progress) else {
            return Ok(());
        };
        match self.position(group, lane, number).await? {
            // A held lane drops nothing, and waits again after the hold.
            (head, Some(last)) if !head.is_held() => {
                self.order(group, Order::Outbox(lane.into(), Change::Drop(last)))
                    .await
            }
            _ => Ok(()),
        }
    }

    pub(super) async fn last_import(&self, group: &str) -> Result<LastImport> {
        self.connect(group).await?.last_import(&self.settings).await
    }

    /// See [`Head::interpret`].
    pub(super) async fn interpret(
        &self,
        group: &str,
        lane: &str,
        receiver: Position,
    ) -> Result<Position> {
        if !receiver.is_clean_start() {
            return Ok(receiver);
        }
        let (outbox, _) = split_lane(lane);
        let (head, _) = self.position(group, outbox, 0).await?;
        let position = head.interpret(receiver, 0);
        if !position.is_clean_start() {
            return Ok(position);
        }
        Ok(head.interpret(receiver, self.last_import(group).await?.tag))
    }

    /// Passes the message after the receiver's position `at` to `otherwise`, and unblocks the receiver.
    ///
    /// If the call is interrupted between its two commands, `retry` unblocks the receiver.
    async fn take_back(
        &self,
        group: &str,
        view: &OutboxView,
        at: Position,
        message: Position,
    ) -> Result<()> {
        // A lane can have a gap only before its first message.
        let (head, _) = self.position(group, &view.name, at.number).await?;
        if head.dropped != at.plain() {
            return Err(unfit(
                view,
                "has yet to drop its delivered messages; try again",
            ));
        }
        let removal = Change::Remove(vec![message]);
        self.order(group, Order::Outbox(view.name.clone(), removal))
            .await?;
        match view.condition {
            Condition::Blocked { .. } => self.relocate(group, view, at, at).await,
            _ => Ok(()),
        }
    }

    /// Whether a lane waits, and has a method for the messages that `resume` could only deliver or drop.
    async fn waits_with_otherwise(&self, group: &str, view: &OutboxView) -> Result<bool> {
        let waits = matches!(view.condition, Condition::Waiting { .. });
        Ok(waits && self.check_otherwise(group, &view.name).await?)
    }

    /// Whether a restored lane has messages that may have come back since its backup. Its receiver has passed over such messages.
    async fn may_have_returned(&self, group: &str, lane: &str, head: &Head) -> Result<bool> {
        if head.former.is_some() || head.inherited <= head.dropped.number {
            return Ok(false);
        }
        let (outbox, Some(_)) = split_lane(lane) else {
            return Ok(false);
        };
        Ok(self
            .connect(group)
            .await?
            .has_otherwise(outbox)
            .await?
            .is_some())
    }

    /// Returns whether `otherwise` gets a skipped message. Fails if that message would miss an `otherwise` that the program declares.
    async fn check_otherwise(&self, group: &str, outbox: &str) -> Result<bool> {
        let (outbox, _) = split_lane(outbox);
        let has_switched = self.connect(group).await?.has_otherwise(outbox).await?;
        if has_switched != Some(false) {
            return Ok(has_switched.is_some());
        }
        let upgrade = suggest("group upgrade {}", &[group]);
        Err(OperatorError::Unfit(format!(
            "the outbox `{outbox}` gets its `otherwise` only at the switch: finish the deployment, run {upgrade}, and skip again"
        )))
    }

    /// Lets each connection close with its last use, such as the release of its hold. Its group is then still awake.
    #[cfg(feature = "cli")]
    pub(crate) fn disconnect(&self) {
        let connections = std::mem::take(&mut *lock(&self.connections));
        drop(connections);
    }

    /// Whether this is a lane, and no live node has its key.
    fn lacks_key(&self, view: &OutboxView) -> bool {
        let to = split_lane(&view.name).1.and(view.to.as_ref());
        to.is_some_and(|to| is_absent(&self.settings.groups, to))
    }

    async fn find(&self, group: &str, outbox: &str) -> Result<(OutboxView, Position)> {
        if split_lane(outbox).1.is_some() {
            let (head, page) = self.read(group, marks(outbox, 0, 1)).await?;
            let oldest = page.first().map(|(mark, _)| *mark);
            let backlog = oldest.map_or(0, |mark| {
                head.last
                    .number
                    .saturating_sub(mark.position.number.saturating_sub(1))
            });
            let listed = Listed {
                head,
                is_link: true,
                backlog,
                oldest,
            };
            return self.examine(group, listed).await;
        }
        let all = self.connect(group).await?.list().await?.outboxes;
        let listed = all
            .into_iter()
            .filter(|listed| listed.head.name == outbox)
            .max_by_key(|listed| listed.head.last.number);
        self.examine(group, listed.ok_or_else(|| absent(group, outbox))?)
            .await
    }

    /// Returns the view and the receiver's position.
    async fn examine(&self, group: &str, listed: Listed) -> Result<(OutboxView, Position)> {
        let mut head = listed.head;
        if head.receiver.is_empty()
            && let Some(to) = lock(&self.assumed).get(&(group.to_owned(), head.name.clone()))
        {
            head.receiver.clone_from(to);
        }
        let has_one_receiver =
            listed.is_link && !head.receiver.is_empty() && head.receiver != TO_KEYS;
        let mut view = OutboxView {
            is_effect: !listed.is_link,
            to: has_one_receiver.then(|| head.receiver.clone()),
            sent: head.last.number,
            backlog: listed.backlog,
            oldest: listed
                .oldest
                .map(|mark| UNIX_EPOCH + Duration::from_millis(mark.sent)),
            applied: None,
            is_key_absent: false,
            has_other_history: false,
            has_used_receiver: false,
            is_restoring: head.is_restoring,
            condition: condition(group, &head, Receipt::default()),
            name: head.name,
        };
        let link = (group, &view.name);
        view.is_key_absent = self.lacks_key(&view);
        if head.block.is_some() {
            // A panic in the sender's own method comes first, whatever the receiver does.
            return Ok((view, Position::default()));
        }
        if view.is_key_absent {
            if view.backlog > 0 {
                view.condition = Condition::Unreachable(ABSENT.into());
            }
        } else if let Some(to) = &view.to {
            let receipt: Receipt =
                match async { self.connect(to).await?.ask(RECEIPT, &link).await }.await {
                    Ok(receipt) => receipt,
                    Err(error) => {
                        view.condition = Condition::Unreachable(error.to_string());
                        return Ok((view, Position::default()));
                    }
                };
            let at = receipt.progress.position;
            let (now, own) = self.position(group, &view.name, at.number).await?;
            // A busy link drops messages between the two queries, which also proves that the link works.
            let has_moved = now.dropped.number > head.dropped.number;
            view.has_other_history = now.inherited > 0 && has_started_again(&receipt.progress);
            let compared = compared_position(&receipt.progress);
            view.has_used_receiver = compared != Position::default();
            let fits = own == Some(self.interpret(group, &view.name, compared).await?);
            view.condition = match now.former.is_none() && (fits || has_moved) {
                true => condition(group, &now, receipt),
                false if fits && let Some(condition) = forgotten_gaps(&now, &receipt.progress) => {
                    condition
                }
                false if self.may_have_returned(group, &view.name, &now).await? => undecided(
                    &now,
                    now.misfit(compared)
                        + "; some queued messages may have come back since the backup",
                ),
                false
                    if now.former.is_none()
                        && view.has_other_history
                        && now.inherited > now.dropped.number =>
                {
                    undecided(&now, now.misfit(compared))
                }
                false => waiting(&now, compared),
            };
            view.applied = Some(at.number);
            return Ok((view, at));
        }
        Ok((view, Position::default()))
    }

    /// The head of an outbox, and its position with this number if it still has that position.
    pub(super) async fn position(
        &self,
        group: &str,
        outbox: &str,
        number: u64,
    ) -> Result<(Head, Option<Position>)> {
        let (head, page) = self.read(group, marks(outbox, number, 1)).await?;
        let found = page
            .iter()
            .map(|(mark, _)| mark.position)
            .chain([head.dropped])
            .find(|position| position.number == number);
        Ok((head, found))
    }

    async fn read(&self, group: &str, read: Read) -> Result<(Head, Vec<(Mark, String)>)> {
        let page: Page = self.connect(group).await?.ask(READ, &read).await?;
        page.ok_or_else(|| absent(group, &read.outbox))
    }

    async fn relocate(
        &self,
        group: &str,
        view: &OutboxView,
        from: Position,
        mut to: Position,
    ) -> Result<()> {
        // The default position would also fit each earlier backup of the sender, whose messages would then be repeated.
        if to == Position::default() {
            to = Position::UNUSED_START;
            if view.has_used_receiver {
                let import = self.last_import(group).await?;
                to = from.started_again(import.now, import.tag);
            }
        }
        let receiver = view
            .to
            .as_ref()
            .ok_or_else(|| unfit(view, "has no receiver yet"))?;
        let link = (group.into(), view.name.clone());
        let order = Order::Relocate { link, from, to };
        self.order(receiver, order).await
    }

    pub(super) async fn order(&self, group: &str, order: Order) -> Result<()> {
        match self.connect(group).await?.order(order).await? {
            true => Ok(()),
            false => Err(OperatorError::Unfit(
                "the outbox has changed meanwhile; look at it again".into(),
            )),
        }
    }
}

impl fmt::Debug for Operator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Operator").finish_non_exhaustive()
    }
}

/// Asks for messages without their values.
fn marks(outbox: &str, from: u64, most: u32) -> Read {
    Read {
        outbox: outbox.into(),
        from,
        most,
        wants_values: false,
    }
}

/// The condition of an outbox whose receiver fits.
fn condition(group: &str, head: &Head, receipt: Receipt) -> Condition {
    match head.block.clone().or(receipt.progress.block.clone()) {
        Some(Block { number, panic }) => Condition::Blocked { number, panic },
        None if head.is_restoring => Condition::HeldByRestore,
        None if head.is_held() => Condition::HeldByBackup,
        None if receipt.refuses(group) && receipt.progress.position.plain() != head.last => {
            Condition::Refused(receipt.refusal)
        }
        None => Condition::Open,
    }
}

/// The condition of a link whose receiver may have applied any of the restored messages, whatever its position is.
fn undecided(head: &Head, why: String) -> Condition {
    Condition::Waiting {
        why,
        proposed: head.dropped.number.saturating_add(1),
        later: Some(head.inherited.saturating_add(1)),
    }
}

/// The condition of a restored lane whose receiver fits, but may have passed over messages without a note.
fn forgotten_gaps(head: &Head, receiver: &Progress) -> Option<Condition> {
    Some(Condition::Waiting {
        why: describe_forgotten(head, receiver)?,
        proposed: receiver.position.number + 1,
        later: None,
    })
}

fn waiting(head: &Head, receiver: Position) -> Condition {
    // A receiver that is ahead has applied the messages from before the sender's import or recovery.
    let [proposed, mut later] = [
        head.first_inherited.unwrap_or(head.inherited),
        head.inherited,
    ]
    .map(|inherited| {
        inherited
            .min(receiver.number)
            .max(head.dropped.number)
            .saturating_add(1)
    });
    let mut why = head.misfit(receiver);
    if head.former.is_some() {
        later = head.last.number.saturating_add(1);
    } else if later > proposed {
        why += "; the sender was restored or recovered more than once";
    }
    Condition::Waiting {
        why,
        proposed,
        later: (later > proposed).then_some(later),
    }
}

fn unfit(view: &OutboxView, what: &str) -> OperatorError {
    OperatorError::Unfit(match &view.condition {
        Condition::Unreachable(why) => format!("the receiver does not answer: {why}"),
        _ => format!("the outbox `{}` {what}", view.name),
    })
}

fn absent(group: &str, outbox: &str) -> OperatorError {
    OperatorError::Unfit(format!("`{group}` has no outbox `{outbox}`"))
}
