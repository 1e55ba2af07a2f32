//! Delivers the messages of an outbox to another group.
//!
//! A *round* begins with a query for the receiver's position, because a command would make an empty receiver refuse its restore.
//! The round ends as soon as that position is in doubt: at an error, a hold, or a change of the receiver's leader.

use std::{convert::Infallible, sync::atomic::Ordering::Relaxed, time::Duration};

use futures::FutureExt as _;
use tracing::warn;

use super::turn::{OwnOutbox, RETRY, Trouble};
use crate::{
    groups::{
        GroupClient, GroupError, Groups, Unavailable,
        layer::{CharterId, GLANCE, REACHED},
        number,
    },
    id::{GroupId, keyed::group_name},
    outbox::{
        fields::{Delivery, Receiver},
        message::{Change, ORDER, Order, RECEIPT, culprit},
        presence::is_absent,
        state::{
            inbox::{Envelope, LinkId, Receipt},
            position::{Block, Position},
            queue::Queue,
        },
    },
    rt::{self, Backoff, watch},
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
const OVERSIZED: &str = "send such data in parts";
const UNCONFIRMED: &str = "no majority of the receiver's voters confirms the delivered messages; see `mosaik group verify`";

pub(super) struct Link<'a> {
    outbox: &'a OwnOutbox<'a>,
    receiver: &'static Receiver,
    groups: &'a Groups,
    client: GroupClient<()>,
    id: LinkId,
}

/// Why a round has ended early.
enum Stop {
    Failed(GroupError),
    Troubled(Trouble),
}

impl From<GroupError> for Stop {
    fn from(error: GroupError) -> Self {
        Self::Failed(error)
    }
}

impl Link<'_> {
    /// Returns only if the node has stopped.
    pub(super) async fn run(outbox: &OwnOutbox<'_>, receiver: &'static Receiver) {
        let (turn, mut retry) = (outbox.turn, RETRY);
        while let Some(groups) = &Groups::of_member(&turn.group) {
            let (mut to, connect) = (receiver.locate)(groups, &turn.resources, turn.group.name());
            if let Some(key) = outbox.key() {
                to = group_name(&to, key);
                until_present(outbox, groups, &to).await;
            }
            let caller = connect(to);
            caller.shared.is_internal.store(true, Relaxed);
            let id = (turn.group.name().into(), outbox.name.clone());
            let link = Link {
                outbox,
                receiver,
                groups,
                client: GroupClient::new(caller),
                id,
            };
            link.rounds(&mut retry).await;
        }
    }

    /// Returns if the link needs a new client. A client stays with one charter, and a refused client has ended.
    async fn rounds(&self, retry: &mut Backoff) {
        let outbox = self.outbox;
        let held =
            |is: bool| outbox.until(move |it| (it.ledger().head.is_held() == is).then_some(()));
        loop {
            held(false).await;
            let ended = tokio::select! {
                biased;
                () = held(true) => Ok(()),
                ended = self.round(retry).boxed() => ended,
            };
            match ended {
                Ok(()) => {}
                Err(Stop::Troubled(trouble)) => {
                    outbox.post(Some(trouble));
                    rt::sleep(POLL).await;
                }
                Err(Stop::Failed(error)) => {
                    outbox.post(Some(match error {
                        GroupError::TooLarge { .. } => Trouble::Stuck {
                            why: format!("its next message is too large: {error}"),
                            remedy: OVERSIZED,
                        },
                        _ => Trouble::Down(self.cause(&error)),
                    }));
                    self.client.caller().back_off(retry.delay()).await;
                    if !self.client.is_online() {
                        return;
                    }
                }
            }
        }
    }

    fn cause(&self, error: &GroupError) -> String {
        match error {
            GroupError::Unsupported(it) if it.command == RECEIPT => {
                "the receiver's program has no inbox".into()
            }
            GroupError::Unsupported(it) if it.schema.is_none() => format!(
                "the receiver takes `{}` only once all its voters have that command, and it has switched to their types; see `mosaik group show`",
                it.command
            ),
            GroupError::Panicked { .. } | GroupError::QueryPanicked(_) => {
                "the receiver panics".into()
            }
            GroupError::Unavailable(why) => self
                .client
                .caller()
                .shared
                .obstacle()
                .map_or(why.to_string(), |it| it.to_string()),
            error => error.to_string(),
        }
    }

    async fn round(&self, retry: &mut Backoff) -> Result<(), Stop> {
        self.address().await?;
        let receipt: Receipt = self.client.ask(number(RECEIPT), &self.id).await?;
        let mut status = self.client.caller().shared.status().subscribe();
        let leader = status.borrow().leader;
        if self.offer(&receipt).await? {
            return Ok(());
        }
        let applied = watch::Sender::new(receipt.progress.position);
        if self
            .outbox
            .read(|it| it.ledger().applied(receipt.progress.position))
            .await
            .is_none()
        {
            return self.misfit(&receipt).await;
        }
        self.drop_through(receipt.progress.position).await?;
        let ended = tokio::select! {
            biased;
            () = status.wait_for(|it| it.leader != leader).map(drop) => Ok(()),
            Err(stop) = self.keep_dropping(&applied) => return Err(stop),
            ended = self.keep_delivering(receipt, &applied, retry) => ended,
        };
        if self.client.is_online() {
            let position = *applied.borrow();
            self.drop_through(position).await?;
        }
        ended
    }

    /// Tells operators where the messages go, and which messages precede a recovery.
    async fn address(&self) -> Result<(), Stop> {
        let (charter, to) = (
            self.outbox.turn.group.caller().charter(),
            self.client.name(),
        );
        let read = || self.outbox.read(|it| it.ledger().head.clone());
        let mut head = read().await;
        if head.receiver != to || charter.is_some_and(|it| !head.is_in(*it.as_bytes())) {
            self.outbox.change(Change::Address(to.into())).await?;
            head = read().await;
        }
        match head.former {
            Some(_) => Err(Stop::Troubled(Trouble::Waiting(head.misfit(head.dropped)))),
            None => Ok(()),
        }
    }

    /// Until its first drop, a lane would also fit a key that was deleted and created again. So the lane stores the key's charter
    /// before it delivers. Returns whether the lane has changed.
    async fn offer(&self, receipt: &Receipt) -> Result<bool, GroupError> {
        let head = self.outbox.read(|it| it.ledger().head.clone()).await;
        if self.outbox.key().is_none() || (head.dropped.number > 0 && !receipt.is_blank) {
            return Ok(false);
        }
        let charter = self
            .client
            .caller()
            .charter()
            .ok_or(GroupError::Unavailable(Unavailable::NoMember))?;
        let (charter, is_blank) = (u128::from_be_bytes(*charter.as_bytes()), receipt.is_blank);
        let is_new = head.offered_to != Some(charter);
        if is_new {
            self.outbox
                .change(Change::Offer { charter, is_blank })
                .await?;
        }
        Ok(is_new)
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
            let left = |it: &dyn Queue| Some(it.ledger().marks.len() - it.ledger().applied(after)?);
            let Some(count) = self.outbox.read(left).await else {
                return Ok(());
            };
            applied.send_replace(after);
            if let Some(block) = &receipt.progress.block {
                return Err(Stop::Troubled(Trouble::Blocked(block.number)));
            }
            if count > 0 && receipt.refuses(&self.id.0) {
                return Err(Stop::Troubled(Trouble::Refused(receipt.refusal)));
            }
            if count == 0 || has_delivered {
                self.outbox.post(None);
                retry.reset();
            }
            let more = self.outbox.until(|it| (left(it) != Some(0)).then_some(()));
            tokio::select! {
                biased;
                () = more => {}
                moved = self.until_moved(after) => return Ok(moved?),
            }
            if receipt.refuses(&self.id.0) {
                return Ok(());
            }
            let Some(answer) = self.deliver(after).await? else {
                return Ok(());
            };
            (receipt, has_delivered) = (answer, true);
        }
    }

    /// Returns once the receiver seems to have left a position. The queries wake neither group.
    async fn until_moved(&self, from: Position) -> Result<(), GroupError> {
        loop {
            rt::sleep(IDLE_POLL).await;
            let receipt: Receipt = self.client.ask(number(GLANCE), &self.id).await?;
            if receipt.progress.position != from {
                return Ok(());
            }
        }
    }

    /// Delivers as many messages as the receiver can apply. Returns `None` if the outbox is held, or has moved on.
    async fn deliver(&self, after: Position) -> Result<Option<Receipt>, GroupError> {
        let (mut most, mut block) = (MAX_BATCH, None);
        loop {
            let Some((first, count, sent)) = self
                .outbox
                .read(|it| self.batch(it, after, most, block.clone()))
                .await
            else {
                return Ok(None);
            };
            let answer = match sent.await {
                Err(GroupError::Timeout(pending)) if self.client.is_online() => {
                    // On a slow link, a new attempt would never arrive either.
                    self.outbox
                        .post(Some(Trouble::Down("the receiver is slow to answer".into())));
                    pending.outcome().await
                }
                answer => answer,
            };
            let error = match answer {
                Ok(receipt) => return Ok(Some(receipt)),
                Err(error) => error,
            };
            let group = &self.id.0;
            match (culprit(&error, first), &error) {
                (Some(found), _) if (first..first + count as u64).contains(&found.number) => {
                    warn!(
                        group,
                        outbox = self.id.1,
                        found.number,
                        found.panic,
                        "the receiver has panicked"
                    );
                    (most, block) = ((found.number - first) as usize, Some(found));
                }
                (
                    _,
                    GroupError::Unsupported(_)
                    | GroupError::TooLarge { .. }
                    | GroupError::Encoding(_),
                ) if count > 1 => {
                    (most, block) = (count / 2, None);
                }
                _ => return Err(error),
            }
        }
    }

    /// Returns the number of the first message, the count, and the delivery.
    fn batch(
        &self,
        queue: &dyn Queue,
        after: Position,
        most: usize,
        block: Option<Block>,
    ) -> Option<(u64, usize, Delivery)> {
        let (ledger, mut bytes) = (queue.ledger(), 0);
        let start = ledger.applied(after).filter(|_| !ledger.head.is_held())?;
        let has_room = |at: &usize| {
            let has_room = bytes < BATCH_BYTES;
            bytes += queue.size_of(*at);
            has_room
        };
        let indices = start
            ..start
                + (start..ledger.marks.len())
                    .take(most)
                    .take_while(has_room)
                    .count();
        let envelope = Envelope {
            link: self.id.clone(),
            after,
            first: ledger.marks.get(start)?.position,
            last: indices
                .clone()
                .next_back()
                .map_or(after, |at| ledger.marks[at].position),
            block,
        };
        Some((
            envelope.first.number,
            indices.len(),
            (self.receiver.deliver)(self.client.caller(), &envelope, queue, indices),
        ))
    }

    async fn keep_dropping(&self, applied: &watch::Sender<Position>) -> Result<Infallible, Stop> {
        let mut changes = applied.subscribe();
        loop {
            rt::sleep(DROP_DELAY).await;
            let position = *changes.borrow_and_update();
            self.drop_through(position).await?;
            changes.changed().await.map_err(|_| GroupError::Closed)?;
        }
    }

    /// Drops messages if a majority of the receiver's voters have applied them. A receipt comes from one member, which may be outvoted.
    async fn drop_through(&self, position: Position) -> Result<(), Stop> {
        if self
            .outbox
            .read(|it| it.ledger().find(position))
            .await
            .is_some()
        {
            let question = (self.id.clone(), position);
            if !self
                .client
                .ask::<_, bool>(number(REACHED), &question)
                .await?
            {
                return Err(Stop::Troubled(Trouble::Down(UNCONFIRMED.into())));
            }
            self.outbox.change(Change::Drop(position)).await?;
        }
        Ok(())
    }

    /// Handles a receiver whose position the local state does not have.
    async fn misfit(&self, receipt: &Receipt) -> Result<(), Stop> {
        let (own, from) = (self.outbox.turn.group.caller(), receipt.progress.position);
        // A deposed leader sees an old state.
        own.read().await?;
        let view = |it: &dyn Queue| {
            (
                it.ledger().applied(from),
                it.ledger().head.clone(),
                it.ledger().marks.front().copied(),
            )
        };
        let (None, head, oldest) = self.outbox.read(view).await else {
            return Ok(());
        };
        let is_unheard = oldest.is_some_and(|it| {
            it.position.number == 1 && !receipt.progress.origins.contains(&it.position.stamp)
        });
        let sender_is_new = is_unheard
            && !head.is_imported
            && self.is_sole_volatile(own.shared.id(), own.charter());
        let receiver_is_new = receipt.is_blank
            && self.is_sole_volatile(self.client.id(), self.client.caller().charter());
        if !sender_is_new && !receiver_is_new {
            return Err(Stop::Troubled(Trouble::Waiting(head.misfit(from))));
        }
        let order = Order::Relocate {
            link: self.id.clone(),
            from,
            to: head.dropped,
        };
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

    /// Whether a charter has its log in memory, and no known node holds a rival.
    fn is_sole_volatile(&self, group: GroupId, charter: Option<CharterId>) -> bool {
        let catalog = self.groups.peer_table().catalog();
        let mut held = catalog
            .iter()
            .filter_map(|entry| entry.group(group)?.charter);
        charter.is_some_and(|own| own.is_in_memory() && held.all(|it| it == *own.as_bytes()))
    }
}

/// Waits for the key of a lane. A short wait is no trouble, because the news of a new key takes a moment.
async fn until_present(outbox: &OwnOutbox<'_>, groups: &Groups, to: &str) {
    let (began, mut retry) = (rt::now(), RETRY);
    while is_absent(groups, to) {
        if began.elapsed() >= POLL {
            outbox.post(Some(Trouble::Absent));
        }
        rt::sleep(retry.delay().min(POLL)).await;
    }
}
