//! The format of an attested ticket: a version byte, the expiry in Unix milliseconds (eight bytes, big-endian), the quote.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use mosaik_base::id::PeerId;
use sha2::{Digest as _, Sha512};

use crate::discovery::AccessTicket;

pub(super) const CLASS: &str = "tdx";
pub(super) const MAX_LIFETIME: Duration = Duration::from_secs(24 * 3600);
/// The largest quote, in bytes. A quote with its certificates has about 5,000.
pub(super) const MAX_QUOTE: usize = 16 * 1024;

const VERSION: u8 = 1;
/// Keeps a quote that the guest made for another purpose from serving as a ticket.
const LABEL: &[u8] = b"mosaik/tickets/tdx/1\0";

/// The peer for which a guest vouches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Holder {
    /// The digest of the network id, as entries carry it.
    pub(super) network: [u8; 32],
    pub(super) peer: PeerId,
}

impl Holder {
    /// The bytes that bind a quote to this holder and an expiry.
    pub(super) fn report_data(&self, expiry_ms: u64) -> [u8; 64] {
        let hash = Sha512::new()
            .chain_update(LABEL)
            .chain_update(self.network)
            .chain_update(self.peer.as_bytes())
            .chain_update(expiry_ms.to_be_bytes());
        hash.finalize().into()
    }
}

/// The unverified content of a ticket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Claim {
    pub(super) expiry_ms: u64,
    pub(super) quote: Bytes,
}

impl Claim {
    pub(super) fn decode(ticket: &AccessTicket) -> Option<Self> {
        let (expiry, quote) = ticket.data.strip_prefix(&[VERSION])?.split_first_chunk()?;
        (quote.len() <= MAX_QUOTE).then(|| Self {
            expiry_ms: u64::from_be_bytes(*expiry),
            quote: ticket.data.slice_ref(quote),
        })
    }

    pub(super) fn encode(&self) -> AccessTicket {
        let parts: [&[u8]; 3] = [&[VERSION], &self.expiry_ms.to_be_bytes(), &self.quote];
        AccessTicket {
            class: CLASS.into(),
            data: parts.concat().into(),
        }
    }

    /// An expiry beyond the range of `SystemTime` counts as past.
    pub(super) fn expiry(&self) -> SystemTime {
        let expiry = UNIX_EPOCH.checked_add(Duration::from_millis(self.expiry_ms));
        expiry.unwrap_or(UNIX_EPOCH)
    }
}
