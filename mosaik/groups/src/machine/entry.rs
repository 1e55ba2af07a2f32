//! The format of log entries. One entry holds the items of many clients.

use std::marker::PhantomData;

use bytes::Bytes;
use mosaik_base::{
    id::PeerId,
    wire::{self, DecodeError, EncodeError, Payload},
};
use serde::{Deserialize, Deserializer, Serialize, de};

use super::import::{ImportReply, Step};
use crate::{
    common::principal::Principal,
    proto::{
        blob::Blob,
        founding::charter::Charter,
        level::Level,
        seal::Seal,
        session::{Request, SessionId},
    },
    schema::{SchemaTag, Switch},
};

/// The format number of new entries, which is their [level](Level).
pub(crate) const ENTRY_FORMAT: u8 = Level::CURRENT as u8;
/// The format number of the entries up to level 5. An empty entry with the number 5 raised a topic to that level.
pub(super) const UNSEALED_FORMAT: u8 = 1;
/// Maximum number of items in an entry.
pub(crate) const MAX_ITEMS: usize = 4096;
/// Maximum number of commands in a batch.
pub const MAX_COMMANDS: u32 = 65_536;
/// Once the outputs of an [`Item::Calls`] reach this size (256 KiB), its remaining commands are not
/// applied. An output must therefore have the same encoded length on all replicas.
pub(crate) const MAX_CALLS_OUTPUT: usize = 256 * 1024;

/// No session has an id with this bit.
const FLOOR_BIT: u64 = 1 << 63;

/// The content of a log entry, which its [`Seal`] may follow. `B` is the buffer type of the encoded commands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound(deserialize = "B: Payload<'de>"))]
pub(crate) struct Entry<B = Bytes> {
    /// The group time according to the leader, in milliseconds since 1970.
    pub(crate) now: u64,
    /// Milliseconds of leadership since the leader last reported its uptime.
    pub(crate) uptime: u64,
    /// Always `None` in a new entry. Logs from before version 0.1.2 have a digest of the leader's replies here, which is ignored.
    pub(crate) check: Option<Check>,
    /// At most [`MAX_ITEMS`], applied in this order.
    #[serde(deserialize_with = "items")]
    pub(crate) items: Vec<Item<B>>,
}

/// A digest of all replies up to an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Check {
    /// The entry's index.
    pub(crate) at: u64,
    pub(crate) digest: [u8; 32],
}

/// One request in a log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(bound(deserialize = "B: Payload<'de>"))]
pub enum Item<B = Bytes> {
    /// A client of `peer` opens a session.
    Open { peer: PeerId },
    /// The client of a session is gone. Also see [`Item::raising_floor`].
    Close { session: SessionId },
    /// A batch of commands that is applied contiguously, atomically and once.
    Commands {
        request: Request,
        /// The number of commands, at most [`MAX_COMMANDS`].
        count: u32,
        /// The encoded commands, concatenated.
        #[serde(deserialize_with = "Payload::decode")]
        commands: B,
    },
    /// Records the winner of a conflict between two charters. If this charter lost, it ends even if
    /// it holds commands. Only logs of version 0.1.0 hold this item.
    Verdict { winner: Box<Charter> },
    /// Cancels a batch, unless the batch has already been applied.
    Withdraw { request: Request },
    /// One step of a state import.
    Import(Box<Step>),
    /// Independent commands of one session that share an item to reduce overhead. They are applied
    /// contiguously and once. If a command panics or the outputs grow too large, the remaining
    /// commands are not applied.
    Calls {
        request: Request,
        /// The number of commands, at most [`MAX_COMMANDS`].
        count: u32,
        /// The encoded commands, concatenated.
        commands: B,
    },
    /// Ends this charter in favour of another charter of the group.
    End {
        winner: Box<Charter>,
        /// If set, the item takes effect only if no command was committed before it.
        empty: bool,
    },
    /// Resumes this charter after it has ended.
    Resume,
    /// `Commands` or `Calls` in a schema other than the base.
    Tagged(Batch<B>),
    /// Replaces the group's schema, and converts the state, which resets its early values.
    Switch(Box<Switch>),
    /// Holds the next switch back, or ends the hold.
    Hold(bool),
    /// Runs up to `most` timers that are due. Only a group with timers logs this item.
    Fire { leader: PeerId, most: u32 },
    /// Like `Fire`, but if a timer sets a timer to a past time, that time becomes the present. So the other due
    /// timers come first. Only a loop of timers causes this item.
    FireFairly { leader: PeerId, most: u32 },
    /// A batch that a node sends on behalf of one of its own clients.
    OnBehalf(Principal, Batch<B>),
    /// Like `Switch`, for a state in which the leader has found no early values to reset. So each replica keeps the state
    /// that it has in memory, with any early value that a command has stored since.
    SwitchInPlace(Box<Switch>),
    /// Makes the group's timers and leader tasks wait, or lets them continue.
    Pause(bool),
}

impl<B> Item<B> {
    /// An item without an effect, whose entry serves as a fence or carries a mark.
    pub(crate) const NOTHING: Self = Self::Close {
        session: SessionId::UNUSED,
    };

    /// The item that raises the floor of fencing tokens. Logs store it as the close of a session that cannot exist.
    pub(crate) fn raising_floor(floor: u64) -> Self {
        Self::Close {
            session: SessionId(FLOOR_BIT | floor),
        }
    }

    /// Whether this item runs timers.
    pub(crate) fn is_firing(&self) -> bool {
        matches!(self, Self::Fire { .. } | Self::FireFairly { .. })
    }

    /// Whether this item holds values of the program's types, or runs their code.
    pub(crate) fn uses_types(&self) -> bool {
        match self {
            Self::Switch(_) | Self::SwitchInPlace(_) | Self::Import(_) => true,
            _ => self.batch().is_some() || self.is_firing(),
        }
    }

    /// The client on whose behalf a node has sent this item.
    pub(crate) fn principal(&self) -> Option<Principal> {
        match self {
            Self::OnBehalf(principal, _) => Some(*principal),
            _ => None,
        }
    }

    /// The floor that this item sets, if any.
    pub fn floor(&self) -> Option<u64> {
        match self {
            Self::Close { session } => session.0.checked_sub(FLOOR_BIT),
            _ => None,
        }
    }
}

/// The contents of any item with commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Batch<B> {
    /// The schema of the commands and of their outputs.
    pub schema: SchemaTag,
    /// Whether the commands are applied like [`Item::Calls`].
    pub(crate) independent: bool,
    pub request: Request,
    pub count: u32,
    pub commands: B,
}

/// The result of applying an item.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ItemReply {
    Opened(SessionId),
    /// There are too many sessions; none was opened.
    TooManySessions,
    Closed,
    /// The batch was applied, now or earlier. Holds the concatenated outputs, or encoded
    /// [`Outputs`] for [`Item::Calls`].
    Applied(Blob),
    /// The batch was undone and never will be applied.
    Panicked {
        /// The command's position in the batch.
        command: u32,
        message: String,
    },
    /// The batch was applied earlier, and the client has already received the outputs.
    Answered,
    /// The session is unknown. The batch was not applied now, but may have been applied earlier.
    Expired,
    /// The client has too many outstanding replies. The batch was not applied.
    Ahead,
    /// The charter has ended, so the batch was not applied or the session was not opened.
    Superseded,
    /// The request to end or resume the charter is in the log.
    Verdict,
    /// The batch was not applied, and never will be.
    Withdrawn,
    Import(ImportReply),
    /// The group writes another schema. The batch was not applied, and never will be.
    OtherSchema,
    /// Whether a switch or a hold took effect.
    Schema(bool),
    /// The batch was not applied, because another request has used the idempotency key of the command at this position.
    KeyReused {
        command: u32,
    },
}

/// The outputs of the applied commands of an [`Item::Calls`].
#[derive(Debug)]
pub(crate) struct Outputs<'a> {
    /// The end offset of each output in `bytes`.
    ends: Vec<usize>,
    bytes: &'a [u8],
}

impl<'a> Outputs<'a> {
    pub(crate) fn encode(ends: &[usize], bytes: &[u8]) -> Result<Vec<u8>, EncodeError> {
        let mut encoded = wire::encode(ends)?;
        encoded.extend_from_slice(bytes);
        Ok(encoded)
    }

    pub(crate) fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        let (ends, bytes) = wire::decode_first(bytes)?;
        Ok(Self { ends, bytes })
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &'a [u8]> {
        let bytes = self.bytes;
        let mut begin = 0;
        self.ends.iter().map(move |end| {
            let output = bytes.get(begin..*end).unwrap_or_default();
            begin = *end;
            output
        })
    }
}

impl<B> From<Batch<B>> for Item<B> {
    /// Uses the shorter items without a tag for a batch in the base schema.
    fn from(batch: Batch<B>) -> Self {
        if batch.schema != SchemaTag::default() {
            return Self::Tagged(batch);
        }
        let Batch {
            request,
            count,
            commands,
            ..
        } = batch;
        match batch.independent {
            true => Self::Calls {
                request,
                count,
                commands,
            },
            false => Self::Commands {
                request,
                count,
                commands,
            },
        }
    }
}

impl<B> Item<B> {
    pub fn batch(&self) -> Option<Batch<&B>> {
        let (Self::Commands {
            request,
            count,
            commands,
        }
        | Self::Calls {
            request,
            count,
            commands,
        }
        | Self::Tagged(Batch {
            request,
            count,
            commands,
            ..
        })
        | Self::OnBehalf(
            _,
            Batch {
                request,
                count,
                commands,
                ..
            },
        )) = self
        else {
            return None;
        };
        let (schema, independent) = match self {
            Self::Tagged(batch) | Self::OnBehalf(_, batch) => (batch.schema, batch.independent),
            _ => (SchemaTag::default(), matches!(self, Self::Calls { .. })),
        };
        Some(Batch {
            schema,
            independent,
            request: *request,
            count: *count,
            commands,
        })
    }

    pub fn request(&self) -> Option<&Request> {
        match self {
            Self::Commands { request, .. }
            | Self::Calls { request, .. }
            | Self::Tagged(Batch { request, .. })
            | Self::OnBehalf(_, Batch { request, .. })
            | Self::Withdraw { request } => Some(request),
            Self::Open { .. }
            | Self::Close { .. }
            | Self::Verdict { .. }
            | Self::Import(_)
            | Self::End { .. }
            | Self::Switch(_)
            | Self::SwitchInPlace(_)
            | Self::Hold(_)
            | Self::Fire { .. }
            | Self::FireFairly { .. }
            | Self::Pause(_)
            | Self::Resume => None,
        }
    }
}

impl ItemReply {
    /// The size of the outputs in bytes.
    pub fn len(&self) -> usize {
        match self {
            Self::Applied(outputs) => outputs.len(),
            _ => 0,
        }
    }
}

impl Item {
    /// The approximate size in bytes.
    pub fn size(&self) -> usize {
        size_of::<Self>() + self.payload_len()
    }

    /// The approximate number of bytes that the item holds on the heap.
    pub(crate) fn payload_len(&self) -> usize {
        match self {
            Self::Commands { commands, .. }
            | Self::Calls { commands, .. }
            | Self::Tagged(Batch { commands, .. })
            | Self::OnBehalf(_, Batch { commands, .. }) => commands.len(),
            Self::Switch(switch) | Self::SwitchInPlace(switch) => {
                wire::encode(switch).map_or(0, |bytes| bytes.len())
            }
            Self::Verdict { winner } | Self::End { winner, .. } => {
                winner.founders.len() * size_of::<PeerId>() * 2
            }
            Self::Import(step) => size_of::<Step>() + step.len(),
            Self::Open { .. }
            | Self::Close { .. }
            | Self::Withdraw { .. }
            | Self::Resume
            | Self::Fire { .. }
            | Self::FireFairly { .. }
            | Self::Pause(_)
            | Self::Hold(_) => 0,
        }
    }
}

impl<B> Entry<B> {
    /// Whether the entry may run code that another build has changed.
    pub(crate) fn runs_user_code(&self) -> bool {
        self.items.iter().any(Item::uses_types)
    }
}

impl Entry {
    pub(crate) fn encode(&self) -> Result<Bytes, EncodeError> {
        let size: usize = self.items.iter().map(Item::size).sum();
        let mut bytes = Vec::with_capacity(size_of::<Self>() + size);
        wire::encode_onto(self, &mut bytes)?;
        // The buffer stays allocated while the entry is in the log.
        bytes.shrink_to_fit();
        Ok(bytes.into())
    }

    /// Appends a seal to an encoded entry.
    pub(crate) fn sealed(entry: &[u8], seal: &Seal) -> Result<Bytes, EncodeError> {
        Ok([entry, &wire::encode(seal)?].concat().into())
    }
}

impl<'a> Entry<&'a [u8]> {
    /// Decodes an entry without copying its commands.
    pub(crate) fn decode(bytes: &'a [u8]) -> Result<Self, DecodeError> {
        Ok(Self::decode_sealed(bytes)?.0)
    }

    /// Like `decode`, and also returns the seal.
    pub(crate) fn decode_sealed(bytes: &'a [u8]) -> Result<(Self, Option<Seal>), DecodeError> {
        match wire::decode_first(bytes)? {
            (entry, []) => Ok((entry, None)),
            (entry, seal) => Ok((entry, Some(wire::decode(seal)?))),
        }
    }
}

impl ItemReply {
    /// Appends the encoding that is used both for caching and on the wire.
    pub(crate) fn encode_onto(&self, bytes: &mut Vec<u8>) -> Result<(), EncodeError> {
        wire::encode_onto(self, bytes)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        wire::decode(bytes)
    }
}

/// Decodes at most `MAX_ITEMS` items, because a decoded item takes more memory than its encoding.
fn items<'de, D, B>(deserializer: D) -> Result<Vec<Item<B>>, D::Error>
where
    D: Deserializer<'de>,
    B: Payload<'de>,
{
    struct Items<B>(PhantomData<B>);
    impl<'de, B: Payload<'de>> de::Visitor<'de> for Items<B> {
        type Value = Vec<Item<B>>;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            write!(f, "at most {MAX_ITEMS} items")
        }

        fn visit_seq<A: de::SeqAccess<'de>>(self, mut seq: A) -> Result<Self::Value, A::Error> {
            let len = seq.size_hint().unwrap_or(0);
            let mut items = Vec::with_capacity(len.min(MAX_ITEMS));
            while let Some(item) = seq.next_element()? {
                if items.len() == MAX_ITEMS {
                    return Err(de::Error::invalid_length(MAX_ITEMS + 1, &self));
                }
                items.push(item);
            }
            Ok(items)
        }
    }
    deserializer.deserialize_seq(Items(PhantomData))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(items: usize) -> Entry {
        let open = Item::Open {
            peer: PeerId::from_bytes([1; 32]),
        };
        Entry {
            now: 1,
            uptime: 2,
            check: Some(Check {
                at: 3,
                digest: [4; 32],
            }),
            items: vec![open; items],
        }
    }

    #[test]
    fn items_are_bounded() {
        let most = entry(MAX_ITEMS);
        let encoded = most.encode().unwrap();
        let decoded = Entry::decode(&encoded).unwrap();
        assert_eq!(decoded.items.len(), MAX_ITEMS);
        assert_eq!(wire::encode(&decoded).unwrap(), encoded);
        let more = entry(MAX_ITEMS + 1).encode().unwrap();
        assert!(Entry::decode(&more).is_err());
    }

    /// Existing logs depend on these tags.
    #[test]
    fn item_tags_are_stable() {
        let session = SessionId(1);
        let request = Request {
            session,
            sequence: 0,
            unanswered: 0,
        };
        let count = 0;
        let commands = Bytes::new();
        let items = [
            (0, entry(1).items.remove(0)),
            (1, Item::Close { session }),
            (4, Item::Withdraw { request }),
            (
                6,
                Item::Calls {
                    request,
                    count,
                    commands,
                },
            ),
            (8, Item::Resume),
        ];
        for (number, item) in items {
            assert_eq!(wire::encode(&item).unwrap()[0], number, "{item:?}");
        }
    }
}
