//! Delivers the messages of an outbox to another group.
//!
//! A *round* begins with a query for the receiver's position, because a command would make an empty receiver refuse its restore.
//! The round ends as soon as that position is in doubt: at an error, a hold, or a change of the receiver's leader.

use std::{
    ops::Range,
    sync::{Mutex, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures::FutureExt as _;
use mosaik_base::{
    id::{GroupId, keyed::group_name},
    rt::{self, Backoff, lock, watch},
    status::suggest,
};
use tracing::{debug, info, warn};

use super::{
    histories::Histories,
    returns,
    turn::{NO_MEMBER, OwnOutbox, RETRY, Stop, Trouble},
};
use crate::{
    groups::{
        GroupClient, GroupError, Groups, Refusal,
        layer::{CharterId, GLANCE, REACHED, epoch_of_id},
        number,
    },
    operator::Reach,
    outbox::{
        fields::{DeliveryError, Receiver},
        inquiry::key_record,
        message::{Change, ORDER, Order, RECEIPT, culprit},
        presence::{is_absent, is_announced},
        state::{
            final_ends::{
                KeyRecord, continuation, founded_by_sender, has_left_at, is_fresh, last_before,
                last_served,
            },
            gaps::{describe_forgotten, may_lack_notes, missing_note, oldest_restored},
            inbox::{Envelope, LinkId, Progress, Receipt},
            ledger::Ledger,
            position::{Block, Position},
            queue::Queue,
            restart::compared_position,
        },
    },
};

/// The most messages in a batch.
const MAX_BATCH: usize = 8192;
/// A batch takes no further message once it has this size: 256 KiB.
const BATCH_BYTES: usize = 256 * 1024;
/// The time for which applied messages gather before one command drops them.
const DROP_DELAY: Duration = Duration::from_millis(50);
/// The interval at which a refused, waiting or blocked link asks the receiver again.
const POLL: Duration = Duration::from_millis(500);
/// The interval at which an idle link asks, because an import can replace the receiver's state unnoticed.
const IDLE_POLL: Duration = Duration::from_secs(1);
/// The pause while a link without messages cannot reach its receiver.
const IDLE_RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// The pause while the ends of such a link do not fit. Each comparison wakes both groups.
const IDLE_MISFIT: Backoff = Backoff::new(POLL, Duration::from_secs(30));
const NO_DIRECTORY: &str =
    "its key may have been created again, and the directory of that key does not answer";
/// Stands for a deleted history whose charter a lane has not stored.
const UNKNOWN_CHARTER: u128 = 0;
const OVERSIZED: &str = "send such data in parts";
const UNCONFIRMED: &str = "no majority of the receiver's voters confirms the delivered messages";

pub(super) struct Link<'a> {
    outbox: &'a OwnOutbox<'a>,
    receiver: &'static Receiver,
    /// Has the options of the receiver's clients.
    reach: Reach,
    client: GroupClient<()>,
    id: LinkId,
    /// The position in the last receipt, before the outbox has [interpreted](OwnOutbox::interpret) it.
    reported: Mutex<Position>,
}

impl<'a> Link<'a> {
    /// Returns only if the node has stopped.
    pub(super) async fn run(outbox: &'a OwnOutbox<'a>, receiver: &'static Receiver) {
        let mut retry = RETRY;
        while let Some(groups) = Groups::of_member(&outbox.turn.group) {
            if outbox.key().is_none() {
                Self::open(outbox, receiver, groups)
                    .rounds(&mut retry)
                    .await;
                continue;
            }
            until_present(outbox, receiver, &groups).boxed().await;
            let link = Self::open(outbox, receiver, groups);
            tokio::select! {
                biased;
                () = link.until_key_ends() => {}
                () = link.rounds(&mut retry) => {}
            }
        }
    }

    /// Returns once the ends of a link without messages fit, or its receiver is away. The caller cancels this at the next message.
    pub(super) async fn until_fit(outbox: &'a OwnOutbox<'a>, receiver: &'static Receiver) {
        let mut poll = IDLE_MISFIT;
        let mut retry = IDLE_RETRY;
        while let Some(groups) = Groups::of_member(&outbox.turn.group) {
            outbox.until_released().await;
            if is_absent(&groups, &receiver_name(outbox, receiver, &groups)) {
                return;
            }
            let histories = Histories::of(&groups);
            let comparison = async { Self::open(outbox, receiver, groups).compare().await };
            let pause = match histories.pace.run(comparison.boxed()).await {
                Ok(()) => return outbox.post(None),
                Err(Stop::Troubled(trouble)) => {
                    outbox.post(Some(trouble));
                    poll.delay()
                }
                Err(stop) => {
                    if let Stop::Failed(error) = stop {
                        debug!(%error, "the ends of a link are not compared yet");
                    }
                    retry.delay()
                }
            };
            rt::sleep(pause).await;
        }
    }

    fn open(outbox: &'a OwnOutbox<'a>, receiver: &'static Receiver, groups: Groups) -> Self {
        let turn = outbox.turn;
        let (_, options, connect) = (receiver.locate)(&groups, &turn.resources, turn.group.name());
        let caller = connect(receiver_name(outbox, receiver, &groups));
        caller.shared.as_client.is_internal.store(true, Relaxed);
        Self {
            outbox,
            receiver,
            reach: Reach { groups, options },
            client: GroupClient::new(caller),
            id: (turn.group.name().into(), outbox.name.clone()),
            reported: Mutex::default(),
        }
    }

    /// Compares the ends of a link without messages. Only a misfit or a restored key causes a command.
    async fn compare(&self) -> Result<(), Stop> {
        let receipt = match self.receipt().await {
            // A receiver without an inbox has no position.
            Err(GroupError::Unsupported(unsupported)) if unsupported.command == RECEIPT => {
                return Ok(());
            }
            answer => answer?,
        };
        let from = receipt.progress.position;
        let (head, is_stored) = self.outbox.head().await;
        if from == head.dropped && head.former.is_none() {
            if is_stored && self.outbox.has_otherwise() {
                self.offer(&receipt).await?;
            }
            return Ok(());
        }
        let own = self.outbox.turn.group.caller();
        // A deposed leader sees an old state.
        own.read().await?;
        if self.follow_deleted_receiver(&receipt).await? || self.follow_deleted_sender(from).await?
        {
            return Ok(());
        }
        let sender_is_new =
            is_fresh(&head) && self.is_sole_volatile(own.shared.id(), own.charter());
        // The next message resumes such a link.
        if sender_is_new || (head.former.is_none() && self.is_new_volatile(&receipt)) {
            return Ok(());
        }
        if is_stored {
            self.address().await?;
        }
        Err(Stop::Troubled(Trouble::Waiting(head.misfit(from))))
    }

    /// Returns if the link needs a new client. A client stays with one charter, and a refused client has ended.
    async fn rounds(&self, retry: &mut Backoff) {
        let outbox = self.outbox;
        let held = |is: bool| {
            outbox.until(move |queue| (queue.ledger().head.is_held() == is).then_some(()))
        };
        loop {
            held(false).await;
            let ended = tokio::select! {
                biased;
                () = held(true) => Ok(()),
                ended = self.round(retry).boxed() => ended,
            };
            let trouble = match ended {
                Ok(()) => continue,
                Err(Stop::Troubled(trouble)) => {
                    outbox.post(Some(trouble));
                    rt::sleep(POLL).await;
                    continue;
                }
                Err(Stop::Failed(error @ GroupError::TooLarge { .. })) => Trouble::Stuck {
                    why: format!("its next message is too large: {error}"),
                    remedy: OVERSIZED,
                },
                Err(Stop::Failed(error)) if lasts(&error) => Trouble::Declined(self.cause(&error)),
                Err(Stop::Failed(error)) => Trouble::Down(self.cause(&error)),
            };
            outbox.post(Some(trouble));
            self.client.caller().back_off(retry.delay()).await;
            if !self.client.is_online() || self.has_other_charter() {
                return;
            }
        }
    }

    /// Returns once the catalog shows that a lane with `otherwise` has lost its key. The client would first wait for its timeout.
    async fn until_key_ends(&self) {
        let histories = Histories::of(&self.reach.groups);
        let mut snapshots = histories.subscribe();
        // `histories` owns the sender, so the channel stays open.
        while snapshots.changed().await.is_ok() {
            if self.outbox.has_otherwise()
                && !is_announced(&self.reach.groups, self.client.name(), self.key_charter())
            {
                return;
            }
        }
    }

    fn cause(&self, error: &GroupError) -> String {
        match error {
            GroupError::Unsupported(unsupported) if unsupported.command == RECEIPT => {
                "the receiver's program has no inbox".into()
            }
            GroupError::Unsupported(unsupported) if unsupported.schema.is_none() => format!(
                "the receiver takes `{}` only once all its voters have that command, and it has switched to their types; see {}",
                unsupported.command,
                suggest("group show {}", &[self.client.name()])
            ),
            GroupError::Panicked { .. } | GroupError::QueryPanicked(_) => {
                "the receiver panics".into()
            }
            GroupError::Unavailable(why) => self
                .client
                .caller()
                .shared
                .obstacle()
                .map_or(why.to_string(), |obstacle| obstacle.to_string()),
            error => error.to_string(),
        }
    }

    async fn round(&self, retry: &mut Backoff) -> Result<(), Stop> {
        returns::check_unblocked(self.outbox).await?;
        self.address().await?;
        let receipt = self.receipt().await?;
        let mut status = self.client.caller().shared.status().subscribe();
        let leader = status.borrow().leader;
        if self.follow_deleted_receiver(&receipt).await?
            || self.return_older().await?
            || self.stop_restored(&receipt).await?
            || self.offer(&receipt).await?
        {
            return Ok(());
        }
        let applied = watch::Sender::new(receipt.progress.position);
        let fits = |queue: &dyn Queue| queue.ledger().applied(receipt.progress.position).is_some();
        if !self.outbox.read(fits).await {
            return self.misfit(&receipt).await;
        }
        if self.outbox.has_otherwise() && self.close_gap(&receipt.progress).await? {
            return Ok(());
        }
        self.drop_through(receipt.progress.position).await?;
        let ended = tokio::select! {
            biased;
            () = status.wait_for(|status| status.leader != leader).map(drop) => Ok(()),
            Err(stop) = self.keep_dropping(&applied) => return Err(stop),
            ended = self.keep_delivering(receipt, &applied, retry) => ended,
        };
        if self.client.is_online() {
            let position = *applied.borrow();
            self.drop_through(position).await?;
        }
        ended
    }

    /// Asks for the receiver's position. The client of a lane then sends commands only to the history that has answered.
    async fn receipt(&self) -> Result<Receipt, GroupError> {
        let ask = async || self.client.ask(number(RECEIPT), &self.id).await;
        let caller = self.client.caller();
        if self.outbox.key().is_some() && caller.shared.as_client.sole_charter.get().is_none() {
            // This query only connects. The key may be replaced before its charter is read.
            ask().await?;
            let charter = caller.charter().ok_or(NO_MEMBER)?;
            caller.shared.as_client.sole_charter.get_or_init(|| charter);
        }
        let receipt = ask().await?;
        match self.has_other_charter() {
            true => Err(NO_MEMBER),
            false => Ok(self.interpret(receipt).await),
        }
    }

    async fn interpret(&self, mut receipt: Receipt) -> Receipt {
        *lock(&self.reported) = receipt.progress.position;
        let compared = compared_position(&receipt.progress);
        receipt.progress.position = self.outbox.interpret(compared).await;
        receipt
    }

    /// Whether the client of a lane has lost the history that has answered first.
    fn has_other_charter(&self) -> bool {
        let caller = self.client.caller();
        let sole = caller.shared.as_client.sole_charter.get();
        sole.is_some_and(|sole| caller.charter() != Some(*sole))
    }

    /// Tells operators where the messages go, and which messages precede a recovery.
    async fn address(&self) -> Result<(), Stop> {
        let charter = self.outbox.turn.group.caller().charter();
        let to = self.client.name();
        let read = || self.outbox.read(|queue| queue.ledger().head.clone());
        let mut head = read().await;
        if head.receiver != to || charter.is_some_and(|charter| !head.is_in(*charter.as_bytes())) {
            self.outbox.change(Change::Address(to.into())).await?;
            head = read().await;
        }
        if head.former.is_none() {
            return Ok(());
        }
        // The mark of a changed receiver also makes a lane wait for forgotten gaps. Only the receiver can tell the two apart.
        let mut why = None;
        if self.outbox.has_otherwise()
            && let Ok(receipt) = self.receipt().await
        {
            let cause = |ledger: &Ledger| {
                ledger.applied(receipt.progress.position)?;
                describe_forgotten(&ledger.head, &receipt.progress)
            };
            why = self.outbox.peek(cause).await;
        }
        let why = why.unwrap_or_else(|| head.misfit(head.dropped));
        Err(Stop::Troubled(Trouble::Waiting(why)))
    }

    /// Until its first drop, a lane would also fit a key that was deleted and created again. So the lane stores the key's charter
    /// before it delivers. Returns whether the lane has changed.
    async fn offer(&self, receipt: &Receipt) -> Result<bool, GroupError> {
        let Some(charter) = self.key_charter() else {
            return Ok(false);
        };
        let is_blank = receipt.is_blank;
        let is_new = |queue: &dyn Queue| match queue.ledger().head.offered_to {
            Some(earlier) => earlier != charter,
            // A lane that does not fit delivers nothing, so it needs no charter yet.
            None => queue.ledger().applied(receipt.progress.position).is_some(),
        };
        let is_new = self.outbox.read(is_new).await;
        if is_new {
            self.outbox
                .change(Change::Offer { charter, is_blank })
                .await?;
        }
        Ok(is_new)
    }

    /// The history to which a lane can deliver, from its first receipt. Other links have none.
    fn key_charter(&self) -> Option<u128> {
        let charter = *self.client.caller().shared.as_client.sole_charter.get()?;
        Some(u128::from_be_bytes(*charter.as_bytes()))
    }

    /// Continues a lane whose key was deleted in order, and has been created again. Returns whether that was the case.
    ///
    /// Each step can be repeated. The lane stores the new charter last, because that ends the search for the former history.
    async fn follow_deleted_receiver(&self, receipt: &Receipt) -> Result<bool, Stop> {
        let charter = match self.key_charter() {
            Some(charter) if receipt.is_blank => charter,
            _ => return Ok(false),
        };
        let (head, _) = self.outbox.head().await;
        let may_have_served_another = match head.offered_to {
            Some(earlier) => earlier != charter,
            // A backup can precede the lane's first charter.
            None => head.inherited > 0,
        };
        if head.former.is_some() || !may_have_served_another {
            return Ok(false);
        }
        let record = self.key_record().await?;
        let is_blank = false;
        if head.offered_to.is_none()
            && let Some(charter) = last_served(&record.ends)
        {
            self.outbox
                .change(Change::Offer { charter, is_blank })
                .await?;
        }
        let find = |ledger: &Ledger| continuation(&record.ends, ledger);
        let Some(last) = self.outbox.peek(find).await else {
            return Ok(false);
        };
        // The notes of the gaps before `last` went with the deleted history, so an operator decides.
        let sender = self.outbox.charter()?;
        let restored = |ledger: &Ledger| ledger.find(last).filter(|_| ledger.has_inherited(sender));
        if self.outbox.has_otherwise() && self.outbox.peek(restored).await > Some(0) {
            return Ok(false);
        }
        // The deleted history has applied these messages, so the new history must not get them.
        if last != head.dropped && !self.outbox.change(Change::Drop(last)).await? {
            return Err(GroupError::Busy.into());
        }
        let founded = self.founding_time(charter).await?;
        let older = |ledger: &Ledger| last_before(founded, ledger);
        let has_older = self.outbox.peek(older).await.is_some();
        // The other messages may be meant for the deleted history too. Those after `head.last` are younger than the new history.
        let is_clean = match self.outbox.has_otherwise() {
            // An earlier round has found the new history, so the queued messages are meant for that history.
            true if self.outbox.waits() && !has_older => true,
            true => returns::unapplied(self.outbox, &record, head.last).await?,
            // No method can take such a message, so an operator decides.
            false => !has_older,
        };
        if !is_clean {
            return Ok(false);
        }
        if last.number > 0 && !self.relocate(Position::default(), last).await? {
            return Err(Stop::Troubled(Trouble::Waiting(
                head.misfit(Position::default()),
            )));
        }
        self.outbox
            .change(Change::Offer { charter, is_blank })
            .await?;
        info!(
            group = self.id.0,
            outbox = self.id.1,
            "a lane continues with a key that was created again"
        );
        Ok(true)
    }

    /// Before a lane's first delivery, returns the messages that are older than a key that was created again.
    /// Returns whether there were any.
    async fn return_older(&self) -> Result<bool, Stop> {
        let charter = match self.key_charter() {
            Some(charter) if self.outbox.has_otherwise() => charter,
            _ => return Ok(false),
        };
        // The messages of a backup are older than each restored key.
        let sender = self.outbox.charter()?;
        let is_unused =
            |ledger: &Ledger| ledger.head.offered_to.is_none() && !ledger.has_inherited(sender);
        if !self.outbox.read(|queue| is_unused(queue.ledger())).await {
            return Ok(false);
        }
        let founded = self.founding_time(charter).await?;
        let find = |ledger: &Ledger| is_unused(ledger).then(|| last_before(founded, ledger))?;
        let Some(last) = self.outbox.peek(find).await else {
            return Ok(false);
        };
        let mut record = self.key_record().await?;
        // The history for which these messages were sent is gone.
        record.is_unknown = record.was_deleted;
        returns::unapplied(self.outbox, &record, last).await
    }

    /// Makes a lane wait for an operator if its restored messages may be meant for a deleted history of its key. That history may
    /// also have applied them. Returns whether the lane has changed.
    async fn stop_restored(&self, receipt: &Receipt) -> Result<bool, Stop> {
        let Some(charter) = self.key_charter() else {
            return Ok(false);
        };
        let sender = self.outbox.charter()?;
        let restored = |ledger: &Ledger| {
            let is_restored = ledger.has_inherited(sender) && ledger.head.former.is_none();
            is_restored.then_some(ledger.head.offered_to)
        };
        let charter = match self.outbox.peek(restored).await {
            Some(None) if receipt.is_blank && self.key_record().await?.was_deleted => {
                UNKNOWN_CHARTER
            }
            // The sender's lost history may have returned these messages, and then moved the new history to this position.
            Some(Some(earlier))
                if earlier != charter
                    && self.outbox.has_otherwise()
                    && self.key_record().await?.has_ended(earlier) =>
            {
                charter
            }
            _ => return Ok(false),
        };
        // A lane waits once a blank key follows another charter.
        let is_blank = true;
        self.outbox
            .change(Change::Offer { charter, is_blank })
            .await?;
        Ok(true)
    }

    /// Handles the restored messages that the receiver has passed over. Returns whether the lane has changed.
    async fn close_gap(&self, receiver: &Progress) -> Result<bool, Stop> {
        let sender = self.outbox.charter()?;
        let doubt = |ledger: &Ledger| {
            Some(ledger.has_inherited(sender) && may_lack_notes(ledger, receiver))
        };
        if let Some(charter) = self.key_charter()
            && self.outbox.peek(doubt).await == Some(true)
        {
            // A lane waits for an operator once a blank key follows another charter.
            for charter in [UNKNOWN_CHARTER, charter] {
                let is_blank = true;
                self.outbox
                    .change(Change::Offer { charter, is_blank })
                    .await?;
            }
            return Ok(true);
        }
        let before_gap = |ledger: &Ledger| {
            let start = oldest_restored(ledger, receiver)?.start;
            let before = ledger.marks.range(..start).next_back();
            let before = before.map_or(ledger.head.dropped, |mark| mark.position);
            (start <= ledger.applied(receiver.position)?).then_some(before)
        };
        let Some(applied) = self.outbox.peek(before_gap).await else {
            return Ok(false);
        };
        let is_queued = |ledger: &Ledger| ledger.find(applied);
        if self.outbox.peek(is_queued).await.is_some() {
            self.confirm(receiver.position).await?;
            self.outbox.change(Change::Drop(applied)).await?;
        }
        returns::skip_again(self.outbox, receiver).await?;
        Ok(true)
    }

    /// The sender's time at the founding of this history of the lane's key.
    async fn founding_time(&self, charter: u128) -> Result<u64, GroupError> {
        let groups = &self.reach.groups;
        let hosts = groups.clocks_of(self.client.id()).boxed().await;
        if hosts.is_empty() {
            // The charter's time alone would let a fast sender's old messages pass for new messages.
            return Err(NO_MEMBER);
        }
        Ok(founded_by_sender(charter, self.sender_time(), &hosts))
    }

    /// The time of the sending group, in milliseconds since 1970.
    fn sender_time(&self) -> u64 {
        let time = self.reach.groups.time_of(self.outbox.turn.group.id());
        time.unwrap_or_else(rt::unix_millis)
    }

    async fn key_record(&self) -> Result<KeyRecord, Stop> {
        let record = key_record(&self.reach, self.client.name(), &self.id).await;
        record.ok_or_else(|| Stop::Troubled(Trouble::Down(NO_DIRECTORY.into())))
    }

    /// Starts the link of a key again, if the receiver is where an orderly deletion of that key has left it.
    /// Returns whether that was the case.
    async fn follow_deleted_sender(&self, from: Position) -> Result<bool, Stop> {
        let own = self.outbox.turn.group.joined();
        let (head, _) = self.outbox.head().await;
        if own.shared.assignment().is_none() || !is_fresh(&head) {
            return Ok(false);
        }
        let reach = Reach {
            groups: self.reach.groups.clone(),
            options: (*own.options).clone(),
        };
        // Without the directory, the link waits, and asks again.
        let record = key_record(&reach, &self.id.0, &self.id).await;
        if !has_left_at(&record.unwrap_or_default().ends, from) {
            return Ok(false);
        }
        // The receiver has all messages of the deleted history, and none of this history.
        let has_moved = self.relocate(from, self.clean_start()?).await?;
        if has_moved {
            info!(
                group = self.id.0,
                outbox = self.id.1,
                "the link of a key that was created again starts clean"
            );
        }
        Ok(has_moved)
    }

    /// The position at which the link of a sender that has begun empty starts again.
    fn clean_start(&self) -> Result<Position, Stop> {
        let founded = epoch_of_id(CharterId::from_bytes(self.outbox.charter()?));
        Ok(Position::clean_start(founded, 0))
    }

    /// Moves the receiver's position. Returns `false` if the receiver has moved on, or takes that order only from an operator.
    async fn relocate(&self, from: Position, to: Position) -> Result<bool, GroupError> {
        let link = self.id.clone();
        let order = Order::Relocate { link, from, to };
        match self.client.call(number(ORDER), &order).await {
            Err(GroupError::Refused(Refusal::Operator { .. })) => Ok(false),
            answer => answer,
        }
    }

    async fn keep_delivering(
        &self,
        mut receipt: Receipt,
        applied: &watch::Sender<Position>,
        retry: &mut Backoff,
    ) -> Result<(), Stop> {
        let mut has_delivered = false;
        loop {
            let after = receipt.progress.position;
            let left = |queue: &dyn Queue| {
                Some(queue.ledger().marks.len() - queue.ledger().applied(after)?)
            };
            let Some(count) = self.outbox.read(left).await else {
                return Ok(());
            };
            applied.send_replace(after);
            if let Some(trouble) = obstacle(&receipt, &self.id.0, count) {
                return Err(Stop::Troubled(trouble));
            }
            if count == 0 || has_delivered {
                self.outbox.post(None);
                retry.reset();
            }
            let more = self
                .outbox
                .until(|queue| (left(queue) != Some(0)).then_some(()));
            tokio::select! {
                biased;
                () = more => {}
                moved = self.until_moved() => return Ok(moved?),
            }
            if receipt.refuses(&self.id.0) {
                return Ok(());
            }
            let Some(answer) = self.deliver(&receipt.progress).await? else {
                return Ok(());
            };
            receipt = answer;
            has_delivered = true;
        }
    }

    /// Returns once the receiver seems to have left its position. The queries wake neither group.
    async fn until_moved(&self) -> Result<(), GroupError> {
        let from = *lock(&self.reported);
        loop {
            rt::sleep(IDLE_POLL).await;
            let receipt: Receipt = self.client.ask(number(GLANCE), &self.id).await?;
            if receipt.progress.position != from {
                return Ok(());
            }
        }
    }

    /// Delivers as many messages as the receiver can apply. Returns `None` if the outbox is held, or has moved on.
    async fn deliver(&self, receiver: &Progress) -> Result<Option<Receipt>, Stop> {
        let has_otherwise = self.outbox.has_otherwise();
        let mut most = MAX_BATCH;
        let mut block: Option<Block> = None;
        loop {
            let send = |queue: &dyn Queue| {
                let ledger = queue.ledger();
                // An emptied lane can end and begin again during a round. The next round stores the charter again.
                if self.outbox.key().is_some() && ledger.head.offered_to != self.key_charter() {
                    return None;
                }
                let note = if has_otherwise {
                    missing_note(ledger, receiver)
                } else {
                    None
                };
                let mut most = if note.is_some() { 0 } else { most };
                if has_otherwise && let Some(gap) = oldest_restored(ledger, receiver) {
                    // The next round skips those messages again.
                    let before = gap.start.checked_sub(ledger.applied(receiver.position)?);
                    most = most.min(before.filter(|count| *count > 0)?);
                }
                let (indices, last) =
                    batch(ledger, receiver.position, most, |at| queue.size_of(at))?;
                let reported = *lock(&self.reported);
                let envelope = Envelope {
                    link: self.id.clone(),
                    after: reported,
                    first: note.unwrap_or(ledger.marks[indices.start].position),
                    last: if indices.is_empty() { reported } else { last },
                    block: block.clone(),
                };
                let count = indices.len();
                let sent = (self.receiver.deliver)(self.client.caller(), &envelope, queue, indices);
                Some((envelope.first.number, count, sent))
            };
            let Some((first, count, sent)) = self.outbox.read(send).await else {
                return Ok(None);
            };
            let answer = match sent.await {
                Ok(receipt) => Ok(receipt),
                Err(DeliveryError::Declined(why)) => {
                    return Err(Stop::Troubled(Trouble::Declined(why)));
                }
                Err(DeliveryError::Failed(GroupError::Timeout(pending)))
                    if self.client.is_online() =>
                {
                    // On a slow link, a new attempt would never arrive either.
                    self.outbox
                        .post(Some(Trouble::Down("the receiver is slow to answer".into())));
                    pending.outcome().await
                }
                Err(DeliveryError::Failed(error)) => Err(error),
            };
            let error = match answer {
                Ok(receipt) => return Ok(Some(self.interpret(receipt).await)),
                Err(error) => error,
            };
            (most, block) = shorten(&error, first, count).ok_or(error)?;
            if let Some(found) = &block {
                let (group, outbox) = &self.id;
                warn!(
                    group,
                    outbox, found.number, found.panic, "the receiver has panicked"
                );
            }
        }
    }

    async fn keep_dropping(&self, applied: &watch::Sender<Position>) -> Result<!, Stop> {
        let mut changes = applied.subscribe();
        loop {
            rt::sleep(DROP_DELAY).await;
            let position = *changes.borrow_and_update();
            self.drop_through(position).await?;
            changes.changed().await.map_err(|_| GroupError::Closed {
                may_be_applied: false,
            })?;
        }
    }

    /// Drops messages if a majority of the receiver's voters have applied them. A receipt comes from one member, whose state a repair may replace.
    async fn drop_through(&self, position: Position) -> Result<(), Stop> {
        let is_queued = |queue: &dyn Queue| queue.ledger().find(position).is_some();
        if self.outbox.read(is_queued).await {
            self.confirm(position).await?;
            self.outbox.change(Change::Drop(position)).await?;
        }
        Ok(())
    }

    async fn confirm(&self, position: Position) -> Result<(), Stop> {
        let question = (self.id.clone(), position);
        let is_confirmed: bool = self.client.ask(number(REACHED), &question).await?;
        if is_confirmed {
            return Ok(());
        }
        let verify = suggest("group verify {}", &[self.client.name()]);
        Err(Stop::Troubled(Trouble::Down(format!(
            "{UNCONFIRMED}; see {verify}"
        ))))
    }

    /// Handles a receiver whose position the local state does not have.
    async fn misfit(&self, receipt: &Receipt) -> Result<(), Stop> {
        let own = self.outbox.turn.group.caller();
        let from = receipt.progress.position;
        // A deposed leader sees an old state.
        own.read().await?;
        let view = |queue: &dyn Queue| {
            let ledger = queue.ledger();
            let is_unheard = is_unheard(ledger, receipt);
            (ledger.applied(from), ledger.head.clone(), is_unheard)
        };
        let (None, head, is_unheard) = self.outbox.read(view).await else {
            return Ok(());
        };
        if self.follow_deleted_sender(from).await? {
            return Ok(());
        }
        let sender_is_new = is_unheard && self.is_sole_volatile(own.shared.id(), own.charter());
        if !sender_is_new && !self.is_new_volatile(receipt) {
            return Err(Stop::Troubled(Trouble::Waiting(head.misfit(from))));
        }
        let to = match head.dropped.number {
            0 => self.clean_start()?,
            _ => head.dropped,
        };
        let link = self.id.clone();
        let order = Order::Relocate { link, from, to };
        if !self.client.call::<_, bool>(number(ORDER), &order).await? {
            return Err(Stop::Troubled(Trouble::Waiting(head.misfit(from))));
        }
        warn!(
            group = self.id.0,
            outbox = self.id.1,
            "a link resumes, because a volatile group began empty: {}",
            head.misfit(from)
        );
        Ok(())
    }

    /// Whether the receiver is a volatile group that has begun empty.
    fn is_new_volatile(&self, receipt: &Receipt) -> bool {
        receipt.is_blank && self.is_sole_volatile(self.client.id(), self.client.caller().charter())
    }

    /// Whether a charter has its log in memory, and no known node holds a rival.
    fn is_sole_volatile(&self, group: GroupId, charter: Option<CharterId>) -> bool {
        let peer_table = self.reach.groups.peer_table();
        let catalog = peer_table.catalog();
        let mut held = catalog.charters(group);
        charter.is_some_and(|own| {
            peer_table.is_in_memory(group, own)
                && held.all(|announced| announced == *own.as_bytes())
        })
    }
}

/// Whether an error has a cause that neither an election nor a restart ends.
fn lasts(error: &GroupError) -> bool {
    match error {
        GroupError::Unavailable(_) => !error.is_transient(),
        GroupError::Refused(_)
        | GroupError::Unsupported(_)
        | GroupError::ArgumentEncoding(_)
        | GroupError::ResultEncoding(_)
        | GroupError::Panicked { .. }
        | GroupError::QueryPanicked(_) => true,
        _ => false,
    }
}

/// Why the receiver takes no message now. A refusal matters only to a sender with a backlog.
fn obstacle(receipt: &Receipt, sender: &str, backlog: usize) -> Option<Trouble> {
    if let Some(block) = &receipt.progress.block {
        return Some(Trouble::Blocked(block.number));
    }
    (backlog > 0 && receipt.refuses(sender)).then(|| Trouble::Refused(receipt.refusal.clone()))
}

/// The indices of the next messages, and the receiver's position after them. An empty batch only reports a panic.
///
/// Returns `None` if the outbox is held, or no queued message follows `after`.
fn batch(
    ledger: &Ledger,
    after: Position,
    most: usize,
    size_at: impl Fn(usize) -> usize,
) -> Option<(Range<usize>, Position)> {
    if ledger.head.is_held() {
        return None;
    }
    let start = ledger.applied(after)?;
    let mut end = start;
    let mut last = after;
    let mut bytes = 0;
    while end < ledger.marks.len() && end - start < most && bytes < BATCH_BYTES {
        bytes += size_at(end);
        last = ledger.marks[end].position;
        end += 1;
    }
    (start < ledger.marks.len()).then_some((start..end, last))
}

/// After a failed batch, the most messages of the next attempt, and the panic that follows them. `None` if no shorter batch helps.
fn shorten(error: &GroupError, first: u64, count: usize) -> Option<(usize, Option<Block>)> {
    let numbers = first..first + count as u64;
    match error {
        // These errors name no message, so halving finds the messages that can pass.
        GroupError::Unsupported(_)
        | GroupError::TooLarge { .. }
        | GroupError::ArgumentEncoding(_)
        | GroupError::ResultEncoding(_) => (count > 1).then_some((count / 2, None)),
        _ => {
            let found = culprit(error, first).filter(|block| numbers.contains(&block.number))?;
            Some(((found.number - first) as usize, Some(found)))
        }
    }
}

/// Whether the sender has begun empty, and the receiver has applied no message of that history.
fn is_unheard(ledger: &Ledger, receipt: &Receipt) -> bool {
    let oldest = ledger.marks.front().map(|mark| mark.position);
    let first = oldest.filter(|oldest| oldest.number == 1 && !ledger.head.is_imported);
    first.is_some_and(|first| !receipt.progress.origins.contains(&first.stamp))
}

fn receiver_name(outbox: &OwnOutbox<'_>, receiver: &Receiver, groups: &Groups) -> String {
    let turn = outbox.turn;
    let (name, ..) = (receiver.locate)(groups, &turn.resources, turn.group.name());
    match outbox.key() {
        Some(key) => group_name(&name, key),
        None => name,
    }
}

/// Waits for the key of a lane. Meanwhile, `otherwise` gets the messages that no key will apply.
async fn until_present(outbox: &OwnOutbox<'_>, receiver: &Receiver, groups: &Groups) {
    let turn = outbox.turn;
    let to = receiver_name(outbox, receiver, groups);
    let reach = Reach {
        groups: groups.clone(),
        options: (receiver.locate)(groups, &turn.resources, turn.group.name()).1,
    };
    let present = async {
        let mut poll = RETRY;
        while is_absent(groups, &to) {
            rt::sleep(poll.delay().min(POLL)).await;
        }
    };
    tokio::select! {
        biased;
        () = present => {}
        never = returns::while_absent(outbox, &reach, &to) => match never {},
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outbox::state::ledger::Mark;

    fn position(number: u64) -> Position {
        Position {
            number,
            stamp: number.into(),
        }
    }

    /// Has sent five messages.
    fn ledger(dropped: u64) -> Ledger {
        let mark = |number| Mark {
            position: position(number),
            sent: 0,
        };
        let mut ledger = Ledger::default();
        ledger.marks.extend((dropped + 1..=5).map(mark));
        ledger.head.dropped = position(dropped);
        ledger
    }

    fn block(number: u64) -> Block {
        Block {
            number,
            panic: "no".into(),
        }
    }

    #[test]
    fn refusal_stops_only_another_groups_backlog() {
        let refused = Trouble::Refused(vec!["full".into()]);
        for (blocked, sender, backlog, expected) in [
            (None, "other", 1, Some(refused)),
            (None, "other", 0, None),
            (None, "full", 1, None),
            (Some(7), "other", 1, Some(Trouble::Blocked(7))),
            (Some(7), "full", 0, Some(Trouble::Blocked(7))),
        ] {
            let receipt = Receipt {
                progress: Progress {
                    block: blocked.map(block),
                    ..Progress::default()
                },
                refusal: vec!["full".into()],
                is_blank: false,
            };
            assert_eq!(
                obstacle(&receipt, sender, backlog),
                expected,
                "{sender} {backlog}"
            );
        }
    }

    #[test]
    fn batch_follows_the_receiver_within_its_limits() {
        let mut ledger = ledger(1);
        for (after, most, size, expected) in [
            (1, 9, 1, Some((0..4, position(5)))),
            (2, 2, 1, Some((1..3, position(4)))),
            (2, 0, 1, Some((1..1, position(2)))),
            (1, 9, BATCH_BYTES / 2, Some((0..2, position(3)))),
            (1, 9, BATCH_BYTES * 2, Some((0..1, position(2)))),
            (0, 9, 1, None),
            (5, 9, 1, None),
            (6, 9, 1, None),
        ] {
            let found = batch(&ledger, position(after), most, |_| size);
            assert_eq!(found, expected, "{after} {most} {size}");
        }
        ledger.head.is_restoring = true;
        assert_eq!(batch(&ledger, position(1), 9, |_| 1), None);
    }

    #[test]
    fn failed_batch_shrinks_towards_its_cause() {
        let panicked = |text: &str| GroupError::Panicked {
            command: 0,
            method: None,
            message: text.into(),
        };
        for (error, count, expected) in [
            (panicked("message 12: no"), 3, Some((2, Some(block(12))))),
            (panicked("message 13: no"), 3, None),
            (panicked("message 9: no"), 3, None),
            (panicked("no"), 3, Some((0, Some(block(10))))),
            (panicked("no"), 0, None),
            (GroupError::ResultEncoding("no".into()), 5, Some((2, None))),
            (GroupError::ResultEncoding("no".into()), 1, None),
            (GroupError::Busy, 5, None),
        ] {
            assert_eq!(shorten(&error, 10, count), expected, "{error} {count}");
        }
    }

    #[test]
    fn only_a_new_history_is_unheard() {
        for (dropped, is_imported, origin, expected) in [
            (0, false, 9, true),
            (0, false, 1, false),
            (0, true, 9, false),
            (1, false, 9, false),
            (5, false, 9, false),
        ] {
            let mut ledger = ledger(dropped);
            ledger.head.is_imported = is_imported;
            let mut receipt = Receipt::default();
            receipt.progress.origins.push(origin);
            assert_eq!(
                is_unheard(&ledger, &receipt),
                expected,
                "{dropped} {is_imported} {origin}"
            );
        }
    }
}
