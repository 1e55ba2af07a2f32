//! Extracts the properties of a gossip message that are subject to limits.
//!
//! The message fields are private to `iroh_gossip`, so they are parsed from the encoding: topic,
//! layer tag, kind tag, then the fields.
//!
//! The workspace pins the exact version of `iroh_gossip`. A test compares the traced schema of its
//! messages with `message_schema.txt`, so an upgrade that changes the encoding fails that test.

use mosaik_base::wire::{self, DecodeError};

/// A peer id, or the hash of a payload.
pub(super) type Id = [u8; 32];

/// The topic, the layer and the kind.
pub(super) type Head = (Id, u8, u8);
/// A peer id and its introduction.
type Peer<'a> = (Id, Option<&'a [u8]>);
type Join<'a> = (Peer<'a>, u16);
type Shuffle<'a> = (Id, Vec<Peer<'a>>, u16);
type Payload<'a> = (Id, &'a [u8], u8);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct MessageSummary {
    /// The introduced peers, excluding the sender.
    pub(super) peers: Vec<Id>,
    /// The size of the largest introduction, in bytes.
    pub(super) introduction: usize,
    /// The peer that wants to join.
    pub(super) joins: Option<Id>,
    /// The remaining steps of the random walk.
    pub(super) ttl: Option<u16>,
    /// Whether the message carries a payload.
    pub(super) payload: bool,
    /// The hops that the payload has travelled.
    pub(super) hops: Option<u16>,
    /// The payloads that the sender promises to have.
    pub(super) promises: Vec<Id>,
}

impl MessageSummary {
    pub(super) fn of(bytes: &[u8]) -> Result<Self, DecodeError> {
        let ((_, layer, kind), rest): (Head, _) = wire::decode_first(bytes)?;
        let summary = Self::default();
        Ok(match (layer, kind) {
            (0, 0) => {
                let (data, _): (Option<&[u8]>, _) = wire::decode_first(rest)?;
                summary.introducing([([0; 32], data)].iter(), false)
            }
            (0, 1) => {
                let ((peer, ttl), _): (Join<'_>, _) = wire::decode_first(rest)?;
                Self {
                    joins: Some(peer.0),
                    ttl: Some(ttl),
                    ..summary.introducing([peer].iter(), true)
                }
            }
            (0, 2) => {
                let ((_, nodes, ttl), _): (Shuffle<'_>, _) = wire::decode_first(rest)?;
                Self {
                    ttl: Some(ttl),
                    ..summary.introducing(nodes.iter(), true)
                }
            }
            (0, 3) => {
                let (nodes, _): (Vec<Peer<'_>>, _) = wire::decode_first(rest)?;
                summary.introducing(nodes.iter(), true)
            }
            (0, 4) => {
                let ((_, data), _): ((u8, Option<&[u8]>), _) = wire::decode_first(rest)?;
                summary.introducing([([0; 32], data)].iter(), false)
            }
            (1, 0) => {
                let ((_, _, scope), rest): (Payload<'_>, _) = wire::decode_first(rest)?;
                // A payload for direct neighbours has no hop count.
                Self {
                    payload: true,
                    hops: (scope == 0).then(|| wire::decode(rest)).transpose()?,
                    ..summary
                }
            }
            (1, 3) => {
                let (promises, _): (Vec<(Id, u16)>, _) = wire::decode_first(rest)?;
                Self {
                    promises: promises.into_iter().map(|(id, _)| id).collect(),
                    ..summary
                }
            }
            _ => summary,
        })
    }

    fn introducing<'a>(self, peers: impl Iterator<Item = &'a Peer<'a>>, others: bool) -> Self {
        let mut ids = Vec::new();
        let mut largest = 0;
        for (id, data) in peers {
            ids.extend(others.then_some(*id));
            largest = largest.max(data.map_or(0, <[u8]>::len));
        }
        Self {
            peers: ids,
            introduction: largest,
            ..self
        }
    }
}

#[cfg(test)]
mod tests {
    use iroh_gossip::proto::Message;
    use mosaik_base::{id::PeerId, schema::Schema};

    use super::*;

    #[test]
    fn encoding_of_iroh_gossip_is_unchanged() {
        let traced = Schema::trace::<Message<PeerId>>().unwrap().to_string();
        assert_eq!(
            traced,
            include_str!("message_schema.txt")
                .trim()
                .replace('\n', "; "),
            "the wire format changed: check `MessageSummary::of`, and raise the protocol number"
        );
    }

    #[test]
    fn payload_for_neighbours_counts_against_limits() {
        let head: Head = ([0; 32], 1, 0);
        let payload: Payload<'_> = ([1; 32], b"entry", 1);
        let bytes = wire::encode(&(head, payload)).unwrap();
        wire::decode::<Message<PeerId>>(&bytes).unwrap();
        let summary = MessageSummary::of(&bytes).unwrap();
        assert_eq!((summary.payload, summary.hops), (true, None));
    }
}
