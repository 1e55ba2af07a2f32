//! Finds out whether a worker of version 0.1.1 drops the jobs of a producer for their fencing token.
//!
//! Such a worker acknowledges the jobs that it drops. It checks the token before it decodes a job, and it fails a
//! job that it cannot decode. So the receipt for an undecodable job, the *probe*, shows what the other receipts mean.

use super::{
    receipt::{Outcome, Receipt},
    record::{self, Control, JobHeader, Piece},
};

/// No datum has this sequence number.
const SEQ: u64 = u64::MAX;
/// These bytes are no valid length, integer or tag, and the size is a prime that no array of numbers has.
const PAYLOAD: [u8; 1021] = [0xff; 1021];

/// The state of one subscription's probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FenceProbe {
    /// The worker's acknowledgements are true.
    Passed,
    /// The probe goes before the next job.
    Due,
    Sent,
    /// The worker knows a greater token.
    Fenced,
}

impl FenceProbe {
    /// Only a worker that `is_legacy` needs the probe.
    pub(crate) fn new(is_legacy: bool) -> Self {
        match is_legacy {
            true => Self::Due,
            false => Self::Passed,
        }
    }

    /// Adds the probe to a worker's records if it is due.
    pub(crate) fn add_to(&mut self, pieces: &mut Vec<Piece>) {
        let is_revoked = || pieces.contains(&Piece::Control(Control::Revoked));
        // A revoked worker discards its queue, which may hold the probe.
        if *self == Self::Sent && is_revoked() {
            *self = Self::Due;
        }
        let is_job = |piece: &Piece| matches!(piece, Piece::Control(Control::Job(_)));
        if *self == Self::Due
            && let Some(at) = pieces.iter().position(is_job)
        {
            let header = Control::Job(JobHeader {
                seq: SEQ,
                failures: 0,
                is_abandoned: false,
            });
            let count = 1;
            let records = record::of_payload(&PAYLOAD);
            pieces.splice(
                at..at,
                [Piece::Control(header), Piece::Datums { count, records }],
            );
            *self = Self::Sent;
        }
    }

    /// Returns what a receipt means for the share, or `None` for the probe's own receipt.
    pub(crate) fn interpret(&mut self, receipt: Receipt) -> Option<Receipt> {
        match receipt {
            Receipt::Done(SEQ) => *self = Self::Fenced,
            Receipt::Failed(SEQ) => *self = Self::Passed,
            Receipt::Done(seq) if *self == Self::Fenced => {
                return Some(Receipt::Unfinished(seq, Outcome::Fenced));
            }
            receipt => return Some(receipt),
        }
        None
    }
}
