//! The frames between an operator and a member.
//!
//! The operator sends one [`Envelope`], and the member sends one [`Reply`]. A transfer then continues with its own frames.

use bytes::Bytes;
use mosaik_groups::{
    common::error::Refusal,
    snapshot::{export_file::ExportHeader, format::CHUNK},
};
use serde::{Deserialize, Serialize};

use super::{
    export::Assurance,
    import::{ImportOffer, ImportRefused},
    request::AnyRequest,
};

/// Largest report, in bytes: 64 KiB.
pub(super) const MAX_REPORT: usize = 64 * 1024;
/// Largest request, in bytes, except for a deletion.
pub(super) const MAX_REQUEST: usize = 1024;
/// Largest request of a deletion, in bytes: 1 MiB.
pub(super) const MAX_DELETION: usize = 1 << 20;
/// Largest frame of a chunked transfer, in bytes: a chunk plus overhead.
pub(super) const MAX_CHUNK_FRAME: usize = CHUNK + 16 * 1024;

/// Shows that the sender knows the group's key. It is valid only on one connection.
pub(super) type Proof = [u8; 32];

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Envelope {
    pub(super) request: AnyRequest,
    pub(super) proof: Proof,
}

/// A rejection has the same bytes for every `T`, so a member can reject a request without looking at its type.
pub(super) type Reply<T> = Result<Accepted<T>, Rejection>;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Accepted<T> {
    /// `None` from a node that was addressed without a group.
    pub(super) proof: Option<Proof>,
    pub(super) response: T,
}

/// Why a member has not begun a request.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Rejection {
    /// The operator is not authorized, for example because its proof does not match the group's
    /// key.
    Refused(Refusal),
    /// The member may accept the request later. Usually it is at its limit of concurrent requests.
    Busy,
}

/// Describes the state whose chunks follow.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ExportStart {
    #[serde(with = "with_floor")]
    pub(super) header: ExportHeader,
    pub(super) assurance: Assurance,
}

/// Precedes the frames of a recording.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct LogStart {
    /// Whether a quorum has confirmed that the member has all acknowledged commands.
    pub(super) is_current: bool,
}

/// Tells the present state of a group from its earlier states.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LastImport {
    /// Identifies the last import, and is 0 if there was none.
    pub(crate) tag: u64,
    /// The group's time at the answer, in milliseconds since 1970.
    pub(crate) now: u64,
}

/// The frames that an operator sends during an import: the offer, the chunks, then the end marker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ImportFrame {
    Offer(ImportOffer),
    Chunk(Bytes),
    End {
        /// Whether the group is paused together with the import.
        pauses: bool,
    },
}

/// The frames that a member sends during an import.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ImportAnswer {
    /// The number of bytes of the state that are in the group's log. The first such frame accepts the offer.
    Replicated(u64),
    /// The group has the imported state from this version on.
    Imported(u64),
    /// The group has rejected the state.
    Refused(ImportRefused),
}

/// Encodes an [`ExportHeader`] together with its floor. The header's own encoding lacks the floor, because files store it that way.
pub(super) mod with_floor {
    use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer};

    use super::ExportHeader;

    pub(in crate::groups::admin) fn serialize<S: Serializer>(
        header: &ExportHeader,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        (header, header.floor).serialize(to)
    }

    pub(in crate::groups::admin) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<ExportHeader, D::Error> {
        let (header, floor) = <(ExportHeader, Option<u64>)>::deserialize(from)?;
        Ok(ExportHeader { floor, ..header })
    }
}

#[cfg(test)]
mod tests {
    use mosaik_base::wire;

    use super::*;
    use crate::groups::admin::request::ExportState;

    fn exporting(floor: Option<u64>) -> ExportStart {
        let header = ExportHeader {
            group: "g".repeat(256),
            charter: [0xff; 16],
            version: u64::MAX,
            layout: [0xff; 32],
            length: u64::MAX,
            floor,
            non_exhaustive: (),
        };
        ExportStart {
            header,
            assurance: Assurance::Current,
        }
    }

    #[test]
    fn header_travels_with_its_floor() {
        for floor in [None, Some(7)] {
            let sent = exporting(floor);
            let bytes = wire::encode(&sent).unwrap();
            assert_eq!(wire::decode::<ExportStart>(&bytes).unwrap(), sent);
        }
    }

    #[test]
    fn truncated_or_oversized_message_is_rejected() {
        let order = Envelope {
            request: ExportState { copies_files: true }.into(),
            proof: [0xff; 32],
        };
        let frame = wire::encode_frame(&order, MAX_REQUEST).unwrap();
        let order = &frame[wire::HEADER_LEN..];
        let exporting = wire::encode(&exporting(Some(7))).unwrap();
        for cut in 0..order.len() {
            assert!(wire::decode::<Envelope>(&order[..cut]).is_err());
        }
        for cut in 0..exporting.len() {
            assert!(wire::decode::<ExportStart>(&exporting[..cut]).is_err());
        }
        let chunk = |len| ImportFrame::Chunk(vec![0xff; len].into());
        wire::encode_frame(&chunk(CHUNK), MAX_CHUNK_FRAME).unwrap();
        assert!(wire::encode_frame(&chunk(2 * CHUNK), MAX_CHUNK_FRAME).is_err());
    }
}
