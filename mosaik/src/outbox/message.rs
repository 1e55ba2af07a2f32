//! The command and the queries that each group with one of the fields gains. No method of a user can have their names.
//!
//! The commands are in the log, so their names and encodings are part of the disk format.

use std::time::Duration;

use mosaik_base::{
    error_text::{ErrorText, error_text},
    rt, wire,
};
use serde::{Deserialize, Serialize};

use super::state::{
    inbox::{LinkId, Progress},
    ledger::{Head, Kept, Lease, Mark},
    position::{Block, Position},
    retries::GivenUp,
};
use crate::groups::GroupError;

/// Takes an [`Order`], and returns whether it took effect.
pub(super) const ORDER: &str = "outbox.order";
/// Takes the name of an outbox or a lane, and a [`Failure`]. Only a state with an `otherwise` has this command.
pub(super) const FAILURE: &str = "outbox.failure";
/// Takes a [`LastError`], and does what [`Failure::GivenUp`] does. Only a state whose `otherwise` takes the error has this command.
pub(super) const GIVE_UP: &str = "outbox.give_up";
/// Takes the name of an outbox. If the member's program declares `otherwise` for it, returns the names of that setting.
pub(super) const DECLARES: &str = "outbox.otherwise";
/// Takes a [`LinkId`], and returns a receipt.
pub(super) const RECEIPT: &str = "outbox.receipt";
/// Takes nothing, and returns a [`Listing`].
pub(super) const LIST: &str = "outbox.list";
/// Takes a [`Read`], and returns a [`Page`].
pub(super) const READ: &str = "outbox.read";

/// The kind of the setting that brings an `otherwise`.
pub(super) const OTHERWISE: &str = "otherwise";
/// The kind of the setting from which an `otherwise` gets the last error.
pub(super) const LAST_ERROR: &str = "last_error";

/// The most bytes of an error's text that `otherwise` gets.
const MAX_ERROR: usize = 1024;

/// The receiver that the queries name for an outbox with lanes. That entry has the holds, and the lanes have entries of their own.
pub(super) const TO_KEYS: &str = "(keys)";

/// A hold lapses after this time without a renewal, unless a running command of the shell [owns](hold_id) it.
pub(super) const LEASE: Duration = Duration::from_secs(15);

/// Draws the id of a hold, whose high half names the incarnation of its owner's node.
pub(super) fn hold_id(boot: u64) -> u64 {
    (boot << 32) | (rt::random_u64() >> 32)
}

pub(super) fn owns_hold(boot: u64, id: u64) -> bool {
    (boot << 32) >> 32 == id >> 32
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename = "OutboxOrder")]
pub(super) enum Order {
    /// Changes the named outbox or lane.
    Outbox(String, Change),
    /// Changes the holds of all outboxes that have a receiver.
    Holds(Holding),
    /// Moves and unblocks a link in the inbox.
    Relocate {
        link: LinkId,
        from: Position,
        to: Position,
    },
    /// Sets the refusal of the inbox.
    Refuse(Vec<String>),
}

impl Order {
    /// Describes an operator's order for the log.
    pub(super) fn action(&self) -> Option<String> {
        Some(match self {
            Self::Outbox(name, Change::Confirm(to)) => {
                format!("redirect the outbox `{name}` to `{to}`")
            }
            Self::Outbox(name, Change::Drop(_) | Change::Remove(_)) => {
                format!("drop messages of the outbox `{name}`")
            }
            Self::Outbox(name, Change::Retry(number)) => {
                format!("retry message {number} of the outbox `{name}`")
            }
            Self::Holds(Holding::EndRestore) => "end the hold of a restore".into(),
            Self::Relocate { link, to, .. } => format!(
                "continue the link `{}` of `{}` after message {}",
                link.1, link.0, to.number
            ),
            Self::Outbox(..) | Self::Holds(_) | Self::Refuse(_) => return None,
        })
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename = "OutboxChange")]
pub(super) enum Change {
    /// Notes the receiving group and the charter.
    Address(String),
    /// Accepts the change to this receiver.
    Confirm(String),
    /// Drops the messages that the receiver has applied.
    Drop(Position),
    /// Removes messages whose effects have run without a `then`, or that an operator skips.
    Remove(Vec<Position>),
    /// Stores outputs whose `then` cannot run, and the panic that is the cause.
    Keep(Vec<Kept>, Option<Block>),
    /// Lets the `then` of this message run again.
    Retry(u64),
    /// Notes the history of the key to which a lane delivers first. For a whole outbox, see [`Head::offered_to`].
    Offer { charter: u128, is_blank: bool },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename = "OutboxFailure")]
pub(super) enum Failure {
    /// Stores the number of failed calls for each message.
    Counted(Vec<(Position, u32)>),
    /// Passes messages to `otherwise`.
    GivenUp(Vec<(Position, GivenUp)>),
    /// Blocks the outbox, because `otherwise` has panicked at this message.
    Panicked(Position, Block),
    /// Passes the oldest messages of a lane to `otherwise`, because no key has applied them.
    Returned {
        /// The lane's charter when the leader has judged it. If the lane has another charter by now, nothing changes.
        offered_to: Option<u128>,
        through: Position,
    },
}

/// Messages that are given up, with the error of the last call for them.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename = "OutboxLastError")]
pub(super) struct LastError {
    pub(super) outbox: String,
    pub(super) messages: Vec<(Position, GivenUp)>,
    pub(super) error: String,
}

impl LastError {
    pub(super) fn new(outbox: &str, messages: &[(Position, GivenUp)], error: &str) -> Self {
        Self {
            outbox: outbox.into(),
            messages: messages.into(),
            error: error[..error.floor_char_boundary(MAX_ERROR)].into(),
        }
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename = "OutboxHolding")]
pub(super) enum Holding {
    Take(u64),
    Renew(u64),
    Release(u64),
    /// Releases a hold, unless it was renewed meanwhile.
    Lapse(Lease),
    EndRestore,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Listing {
    pub(super) outboxes: Vec<Listed>,
    pub(super) inbox: Vec<(LinkId, Progress)>,
}

/// One outbox. Before its first message, the head has the name of the field.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Listed {
    pub(super) head: Head,
    pub(super) is_link: bool,
    pub(super) backlog: u64,
    pub(super) oldest: Option<Mark>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Read {
    pub(super) outbox: String,
    pub(super) from: u64,
    pub(super) most: u32,
    pub(super) wants_values: bool,
}

/// The head of an outbox, and messages with their values as JSON. `None` if there is no such outbox.
pub(super) type Page = Option<(Head, Vec<(Mark, String)>)>;

/// A message and the encoded output of its effect.
pub(super) type Done = (Position, Vec<u8>);

/// The error of a call that was cancelled at its timeout.
pub(super) fn timed_out(timeout: Duration) -> String {
    format!("it has not finished within {timeout:?}")
}

/// Pairs the messages of a call with its outputs. The error counts as the error of that call.
pub(super) fn pair_outputs(
    job: Vec<Position>,
    outputs: Vec<Vec<u8>>,
) -> Result<Vec<Done>, ErrorText> {
    let count = job.len();
    match outputs.len() {
        got if got == count => Ok(job.into_iter().zip(outputs).collect()),
        got => Err(error_text!(
            "it has returned {got} output(s) for {count} message(s)"
        )),
    }
}

/// Encodes the arguments of a `then` command, which are a `(String, Vec<(Position, Output)>)`.
pub(super) fn then_arguments(outbox: &str, done: &[Done]) -> Result<Vec<u8>, GroupError> {
    let unencodable = |error: wire::EncodeError| GroupError::ArgumentEncoding(error.to_string());
    let mut arguments = wire::encode(&(outbox, done.len())).map_err(unencodable)?;
    for (position, output) in done {
        arguments.extend(wire::encode(position).map_err(unencodable)?);
        arguments.extend(output);
    }
    Ok(arguments)
}

/// Runs the user's command for one message of a batch. A panic continues with the message's number before its text.
pub(super) fn naming_panics(number: u64, run: impl FnOnce()) {
    if let Err(panic) = rt::caught(run) {
        let text = rt::panic_text(&*panic).unwrap_or("no message");
        std::panic::resume_unwind(Box::new(encode_panic(number, text)));
    }
}

/// The message that has made a batch panic. A panic that names none is charged to the message `first`.
pub(super) fn culprit(error: &GroupError, first: u64) -> Option<Block> {
    let GroupError::Panicked { message, .. } = error else {
        return None;
    };
    let (number, text) = decode_panic(message).unwrap_or((first, message));
    Some(Block {
        number,
        panic: text.into(),
    })
}

/// A panic travels between nodes only as a text, so this form is part of the wire format.
fn encode_panic(number: u64, text: &str) -> String {
    format!("message {number}: {text}")
}

fn decode_panic(encoded: &str) -> Option<(u64, &str)> {
    let (number, text) = encoded.strip_prefix("message ")?.split_once(": ")?;
    Some((number.parse().ok()?, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn panic_keeps_its_released_form() {
        let encoded = "message 7: message 9: no";
        assert_eq!(encode_panic(7, "message 9: no"), encoded);
        assert_eq!(decode_panic(encoded), Some((7, "message 9: no")));
        assert_eq!(decode_panic("message lost: no"), None);
    }
}
