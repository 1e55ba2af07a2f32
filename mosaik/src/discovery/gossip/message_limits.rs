//! Extracts the properties of a gossip message that are subject to limits.
//!
//! The message fields are private to `iroh_gossip`, so they are parsed from the encoding: topic,
//! layer tag, kind tag, then the fields.

/// A peer id, or the hash of a payload.
pub(super) type Id = [u8; 32];

type Head = (Id, u8, u8);
/// A peer id and its introduction.
type Peer<'a> = (Id, Option<&'a [u8]>);
type Join<'a> = (Peer<'a>, u16);
type Shuffle<'a> = (Id, Vec<Peer<'a>>, u16);
type Payload<'a> = (Id, &'a [u8], u8, u16);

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
    /// Parses an encoded message. Malformed input yields an empty summary.
    pub(super) fn of(bytes: &[u8]) -> Self {
        Self::read(bytes).unwrap_or_default()
    }

    fn read(bytes: &[u8]) -> postcard::Result<Self> {
        let ((_, layer, kind), rest): (Head, _) = postcard::take_from_bytes(bytes)?;
        let summary = Self::default();
        Ok(match (layer, kind) {
            (0, 0) => {
                let (data, _): (Option<&[u8]>, _) = postcard::take_from_bytes(rest)?;
                summary.introducing([([0; 32], data)].iter(), false)
            }
            (0, 1) => {
                let ((peer, ttl), _): (Join<'_>, _) = postcard::take_from_bytes(rest)?;
                Self {
                    joins: Some(peer.0),
                    ttl: Some(ttl),
                    ..summary.introducing([peer].iter(), true)
                }
            }
            (0, 2) => {
                let ((_, nodes, ttl), _): (Shuffle<'_>, _) = postcard::take_from_bytes(rest)?;
                Self {
                    ttl: Some(ttl),
                    ..summary.introducing(nodes.iter(), true)
                }
            }
            (0, 3) => {
                let (nodes, _): (Vec<Peer<'_>>, _) = postcard::take_from_bytes(rest)?;
                summary.introducing(nodes.iter(), true)
            }
            (0, 4) => {
                let ((_, data), _): ((u8, Option<&[u8]>), _) = postcard::take_from_bytes(rest)?;
                summary.introducing([([0; 32], data)].iter(), false)
            }
            (1, 0) => {
                let (payload, _): (Payload<'_>, _) = postcard::take_from_bytes(rest)?;
                let (_, _, scope, hops) = payload;
                Self {
                    payload: true,
                    hops: (scope == 0).then_some(hops),
                    ..summary
                }
            }
            (1, 3) => {
                let (promises, _): (Vec<(Id, u16)>, _) = postcard::take_from_bytes(rest)?;
                Self {
                    promises: promises.into_iter().map(|(id, _)| id).collect(),
                    ..summary
                }
            }
            _ => summary,
        })
    }

    fn introducing<'a>(self, peers: impl Iterator<Item = &'a Peer<'a>>, others: bool) -> Self {
        let (mut ids, mut largest) = (Vec::new(), 0);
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
