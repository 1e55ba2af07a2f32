//! A task's access to its own group during one turn as the leader.

use std::{any::Any, collections::BTreeMap, sync::Arc, time::Duration};

use mosaik_base::{
    rt::{self, Backoff, watch},
    status::OutboxFlow,
};
use tracing::{info, warn};

use super::attempts::Attempts;
use crate::{
    groups::{Group, GroupError, Groups, Resources, TaskControl, Unavailable, layer::Look, number},
    outbox::{
        fields::Fields,
        message::{Change, ORDER, Order},
        presence::ABSENT,
        state::{
            lanes::{lane_name, split_lane},
            ledger::{Head, Ledger},
            position::Position,
            queue::Queue,
        },
    },
};

/// The delay between two attempts to deliver, to run an effect or to commit.
pub(super) const RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));
/// The polling interval while a panicked command is being undone.
const RESTORING: Duration = Duration::from_millis(10);

/// The error of a caller that has lost its route.
pub(super) const NO_MEMBER: GroupError = GroupError::Unavailable(Unavailable::NoMember);

/// The troubles that the tasks post for the upkeep.
pub(super) type Board = watch::Sender<Troubles>;
/// By the index of an outbox, and the key of a lane.
pub(super) type Troubles = BTreeMap<(usize, Option<String>), Trouble>;

/// Why the messages of an outbox do not move. The texts hold no data of the application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Trouble {
    /// The next attempt may succeed, as after an election.
    Down(String),
    /// The receiver takes no message until it is changed.
    Declined(String),
    /// No node has the key of a lane.
    Absent,
    /// No retry helps.
    Stuck {
        why: String,
        remedy: &'static str,
    },
    /// The full groups that the receiver's refusal names.
    Refused(Vec<String>),
    Waiting(String),
    /// The number of the message.
    Blocked(u64),
    /// Like `Blocked`, for a panic in `otherwise`. A skip would call that method again.
    CannotGiveUp(u64),
    /// An operator has paused the whole group.
    Paused,
}

impl Trouble {
    pub(super) fn flow(&self) -> OutboxFlow {
        match self {
            Self::Down(_) | Self::Declined(_) | Self::Absent | Self::Stuck { .. } => {
                OutboxFlow::Down
            }
            Self::Refused(_) => OutboxFlow::Refused,
            Self::Waiting(_) => OutboxFlow::Waiting,
            Self::Paused => OutboxFlow::Held,
            Self::Blocked(_) | Self::CannotGiveUp(_) => OutboxFlow::Blocked,
        }
    }

    /// Completes a sentence about the outbox.
    pub(super) fn text(&self) -> String {
        match self {
            Self::Down(why) | Self::Declined(why) | Self::Stuck { why, .. } => {
                format!("is down: {why}")
            }
            Self::Absent => format!("is down: {ABSENT}"),
            Self::Refused(groups) => format!(
                "is refused, because the outboxes of `{}` are full",
                groups.join("`, `")
            ),
            Self::Waiting(why) => format!("waits: {why}"),
            Self::Paused => "is held, because its group is paused".into(),
            Self::Blocked(number) | Self::CannotGiveUp(number) => {
                format!("is blocked, because message {number} has caused a panic")
            }
        }
    }
}

/// Why the work of a link has ended early.
pub(super) enum Stop {
    Failed(GroupError),
    Troubled(Trouble),
}

impl From<GroupError> for Stop {
    fn from(error: GroupError) -> Self {
        Self::Failed(error)
    }
}

pub(super) struct Turn {
    pub(super) fields: &'static Fields,
    pub(super) board: Board,
    pub(super) attempts: Arc<Attempts>,
    /// Its commands are confined to the turn.
    pub(super) group: Group<()>,
    pub(super) control: TaskControl,
    pub(super) resources: Resources,
    pub(super) look: Arc<Look>,
}

impl Turn {
    /// Calls `find` after each applied entry, until it returns a value.
    pub(super) async fn until<T>(&self, mut find: impl FnMut(&dyn Any) -> Option<T>) -> T {
        loop {
            let changed = self.next_entry();
            let mut found = None;
            (self.look)(&mut |state| found = Some(find(state)));
            match found {
                Some(Some(found)) => return found,
                Some(None) => changed.await,
                None => rt::sleep(RESTORING).await,
            }
        }
    }

    /// Completes once an entry is applied after this call.
    pub(super) fn next_entry(&self) -> impl Future<Output = ()> {
        let progress = self.group.joined().shared.progress();
        progress.wait_for(progress.get().map_or(0, |applied| applied + 1))
    }

    /// Identifies the last import of the group, and is 0 if there was none.
    pub(super) fn import(&self) -> u64 {
        let groups = Groups::of_member(&self.group);
        // Without a replica, the turn is about to end.
        let import = groups.and_then(|groups| groups.last_import(self.group.id()));
        import.unwrap_or(0)
    }

    pub(super) async fn order(&self, order: Order) -> Result<bool, GroupError> {
        self.group.call(number(ORDER), &order).await
    }

    /// Waits until a message or an import has given an outbox its name.
    pub(super) async fn outbox(&self, at: usize) -> OwnOutbox<'_> {
        let mut outbox = OwnOutbox {
            turn: self,
            at,
            name: String::new(),
        };
        let name = |queue: &dyn Queue| {
            // An outbox gets its stored name with its first message, or by an import.
            let name = &queue.ledger().head.name;
            (!name.is_empty()).then(|| name.clone())
        };
        outbox.name = outbox.until(name).await;
        outbox
    }

    /// Returns an outbox without a stored name under its declared name, unless a renamed outbox has that name.
    pub(super) async fn unused_outbox(&self, at: usize) -> Option<OwnOutbox<'_>> {
        let free_name = |state: &dyn Any| {
            let name = self.fields.outboxes[at].name(state);
            let is_free = self.fields.named(state, name).is_none();
            Some(is_free.then(|| name.to_owned()))
        };
        let name = self.until(free_name).await?;
        Some(OwnOutbox {
            turn: self,
            at,
            name,
        })
    }
}

/// The outbox of a task, or one of its lanes.
pub(super) struct OwnOutbox<'a> {
    pub(super) turn: &'a Turn,
    pub(super) at: usize,
    pub(super) name: String,
}

impl OwnOutbox<'_> {
    pub(super) fn lane(&self, key: &str) -> Self {
        Self {
            name: lane_name(&self.name, key),
            ..*self
        }
    }

    pub(super) fn key(&self) -> Option<&str> {
        split_lane(&self.name).1
    }

    /// Whether the outbox declares `otherwise`, and the group has switched to it.
    pub(super) fn has_otherwise(&self) -> bool {
        let selection = self.turn.group.joined().shared.program().schemas().get();
        let field = &self.turn.fields.outboxes[self.at];
        field.otherwise(selection.settings.as_deref()).is_some()
    }

    /// Whether `otherwise` takes the last error, and the group has switched to that.
    pub(super) fn takes_error(&self) -> bool {
        let selection = self.turn.group.joined().shared.program().schemas().get();
        self.turn.fields.outboxes[self.at].takes_error(selection.settings.as_deref())
    }

    /// The running charter of the sender.
    pub(super) fn charter(&self) -> Result<[u8; 16], GroupError> {
        let charter = self.turn.group.caller().charter().ok_or(NO_MEMBER)?;
        Ok(*charter.as_bytes())
    }

    /// Reads the ledger. Unlike `read`, this does not wait for a lane that has ended or has not begun.
    pub(super) async fn peek<T>(&self, find: impl Fn(&Ledger) -> Option<T>) -> Option<T> {
        let field = &self.turn.fields.outboxes[self.at];
        let look = |state: &dyn Any| find(field.queue(state, self.key())?.ledger());
        self.turn.until(|state| Some(look(state))).await
    }

    /// Waits until there are messages, or until there are none.
    pub(super) async fn until_busy(&self, is_busy: bool) {
        let field = &self.turn.fields.outboxes[self.at];
        let key = self.key();
        let check = |state: &dyn Any| {
            let queue = field.queue(state, key);
            (queue.is_some_and(|queue| !queue.ledger().marks.is_empty()) == is_busy).then_some(())
        };
        self.turn.until(check).await;
    }

    /// Waits until no backup and no restore holds the outbox. Its lanes have the same holds.
    pub(super) async fn until_released(&self) {
        let field = &self.turn.fields.outboxes[self.at].field;
        let check = |state: &dyn Any| (!field.of(state).ledger().head.is_held()).then_some(());
        self.turn.until(check).await;
    }

    /// Returns the head, and whether the state has this link. An unused outbox has none, and a lane begins with its first message.
    pub(super) async fn head(&self) -> (Head, bool) {
        let field = &self.turn.fields.outboxes[self.at];
        let find = |state: &dyn Any| {
            let trunk = &field.field.of(state).ledger().head;
            Some(match field.queue(state, self.key()) {
                Some(queue) => (queue.ledger().head.clone(), !trunk.name.is_empty()),
                None => (trunk.of_new_lane(), false),
            })
        };
        self.turn.until(find).await
    }

    /// See [`Head::interpret`].
    pub(super) async fn interpret(&self, receiver: Position) -> Position {
        if !receiver.is_clean_start() {
            return receiver;
        }
        let field = &self.turn.fields.outboxes[self.at].field;
        let import = self.turn.import();
        let find =
            |state: &dyn Any| Some(field.of(state).ledger().head.interpret(receiver, import));
        self.turn.until(find).await
    }

    pub(super) async fn until<T>(&self, mut find: impl FnMut(&dyn Queue) -> Option<T>) -> T {
        let field = &self.turn.fields.outboxes[self.at];
        let key = self.key();
        self.turn
            .until(|state| find(field.queue(state, key)?))
            .await
    }

    pub(super) async fn read<T>(&self, mut read: impl FnMut(&dyn Queue) -> T) -> T {
        self.until(|queue| Some(read(queue))).await
    }

    pub(super) async fn change(&self, change: Change) -> Result<bool, GroupError> {
        self.turn
            .order(Order::Outbox(self.name.clone(), change))
            .await
    }

    /// Posts the outbox's trouble, and logs each change of its kind.
    pub(super) fn post(&self, trouble: Option<Trouble>) {
        self.turn.board.send_if_modified(|board| {
            let before = board.remove(&self.place());
            board.extend(trouble.clone().map(|trouble| (self.place(), trouble)));
            let now = &trouble;
            let group = self.turn.group.name();
            match now {
                _ if now.as_ref().map(Trouble::flow) == before.as_ref().map(Trouble::flow) => {}
                Some(now) => warn!(group, "the outbox `{}` {}", self.name, now.text()),
                None => info!(group, "the outbox `{}` works again", self.name),
            }
            *now != before
        });
    }

    pub(super) fn waits(&self) -> bool {
        let board = self.turn.board.borrow();
        matches!(board.get(&self.place()), Some(Trouble::Waiting(_)))
    }

    fn place(&self) -> (usize, Option<String>) {
        (self.at, self.key().map(Into::into))
    }
}

impl Drop for OwnOutbox<'_> {
    fn drop(&mut self) {
        self.turn
            .board
            .send_if_modified(|board| board.remove(&self.place()).is_some());
    }
}
