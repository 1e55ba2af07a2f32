//! The content and encoding of a DHT slot.

use std::net::SocketAddr;

use mosaik_base::{
    compact::VecMap,
    id::{PeerAddr, PeerId},
    wire::{self, DecodeError, EncodeError},
};
use serde::{Deserialize, Serialize};

/// Number of slots per hour. Several slots let more concurrent writers succeed.
pub(crate) const SLOTS: u8 = 4;
/// Maximum number of records in a slot.
pub(crate) const MAX_RECORDS: usize = 16;
/// Maximum number of socket addresses in a record.
pub(crate) const MAX_IPS: usize = 3;
/// Longest URL of a relay in a record, in bytes.
const MAX_RELAY: usize = 128;
/// Tolerated clock skew, in minutes. Within this time of a full hour, a node also reads the slots
/// of the adjacent hour.
pub(crate) const MAX_SKEW: u64 = 20;
/// Age in minutes at which a record expires.
pub(crate) const EXPIRE: u64 = 30;

const HOUR: u64 = 60;

/// A DHT location that belongs to a network for one hour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Slot {
    /// Hours since 1970.
    pub(crate) hour: u64,
    /// The index of the slot within the hour.
    pub(crate) number: u8,
}

impl Slot {
    /// The slot that a peer writes to at `minute`, in minutes since 1970. Peers are assigned to
    /// slots differently each hour.
    pub(crate) fn of(peer: &PeerId, minute: u64) -> Self {
        let hour = minute / HOUR;
        // An id is a public key, so each of its bytes is as good as a hash.
        let bytes = peer.as_bytes();
        let byte = bytes.iter().cycle().nth((hour % 32) as usize);
        Self {
            hour,
            number: byte.map_or(0, |byte| byte % SLOTS),
        }
    }
}

/// The slots to read at `minute`, in minutes since 1970. Near a full hour, skewed clocks may show
/// the adjacent hour.
pub(crate) fn slots(minute: u64) -> Vec<Slot> {
    let hours = [minute.saturating_sub(MAX_SKEW), minute, minute + MAX_SKEW];
    let mut hours = hours.map(|minute| minute / HOUR).to_vec();
    hours.dedup();
    let numbers = |hour| (0..SLOTS).map(move |number| Slot { hour, number });
    hours.into_iter().flat_map(numbers).collect()
}

/// The addresses that a peer has published.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The peer, with a few of its addresses.
    pub addr: PeerAddr,
    /// When the peer wrote the record, in minutes since 1970 by its own clock.
    pub renewed: u64,
}

impl Record {
    /// Whether the record is fresh, and belongs to another peer than `me`.
    pub(crate) fn is_of_other(&self, me: &PeerId, minute: u64) -> bool {
        self.addr.peer != *me && self.is_fresh(minute)
    }

    pub fn is_fresh(&self, minute: u64) -> bool {
        self.renewed.abs_diff(minute) <= EXPIRE
    }
}

/// The merged versions of a slot. Different DHT nodes may hold different versions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The highest sequence number of a version, if there is any.
    pub seq: Option<i64>,
    /// The latest record of each peer.
    pub records: VecMap<PeerId, Record>,
    /// Number of versions that cannot be read.
    pub unreadable: usize,
}

impl Page {
    /// Merges a version. `records` is `None` for an unreadable version, whose sequence number still
    /// counts.
    pub fn add(&mut self, seq: i64, records: Option<Vec<Record>>) {
        self.seq = self.seq.max(Some(seq));
        self.unreadable += usize::from(records.is_none());
        for record in records.into_iter().flatten() {
            let known = self.records.get(&record.addr.peer);
            if known.is_none_or(|known| known.renewed < record.renewed) {
                self.records.insert(record.addr.peer, record);
            }
        }
    }
}

/// The wire format of a slot. Relays are stored once in a table, because most peers share a few
/// relays.
#[derive(Serialize, Deserialize)]
struct Content {
    relays: Vec<String>,
    records: Vec<Listed>,
}

#[derive(Serialize, Deserialize)]
struct Listed {
    peer: PeerId,
    /// The minute of the slot's hour.
    minute: u8,
    ips: Vec<SocketAddr>,
    /// An index into `Content::relays`.
    relay: Option<u8>,
}

/// Encodes the longest prefix of `records` that fits a slot and `limit` bytes.
pub(crate) fn encode(records: &[Record], limit: usize) -> Result<Vec<u8>, EncodeError> {
    let mut count = records.len().min(MAX_RECORDS);
    loop {
        let bytes = wire::encode(&content(&records[..count]))?;
        if bytes.len() <= limit {
            return Ok(bytes);
        }
        let Some(fewer) = count.checked_sub(1) else {
            let len = bytes.len();
            return Err(EncodeError::TooLarge { len, limit });
        };
        count = fewer;
    }
}

fn content(records: &[Record]) -> Content {
    let mut relays: Vec<String> = Vec::new();
    let mut place = |relay: &String| {
        let known = relays.iter().position(|known| known == relay);
        let place = known.unwrap_or_else(|| {
            relays.push(relay.clone());
            relays.len() - 1
        });
        u8::try_from(place).ok()
    };
    let listed = records.iter().map(|record| Listed {
        peer: record.addr.peer,
        minute: (record.renewed % HOUR) as u8,
        ips: record.addr.ips.iter().copied().take(MAX_IPS).collect(),
        relay: relay(&record.addr).and_then(&mut place),
    });
    let records = listed.collect();
    Content { relays, records }
}

/// Returns the peer's first relay whose URL fits a record.
pub(crate) fn relay(addr: &PeerAddr) -> Option<&String> {
    addr.relays.iter().find(|relay| relay.len() <= MAX_RELAY)
}

/// Decodes the records of a slot. Trailing bytes and invalid records are ignored.
pub(crate) fn decode(slot: Slot, bytes: &[u8]) -> Result<Vec<Record>, DecodeError> {
    let (content, _) = wire::decode_first::<Content>(bytes)?;
    let sound = content.records.into_iter().take(MAX_RECORDS);
    let sound = sound.filter(|listed| u64::from(listed.minute) < HOUR);
    let records = sound.map(|listed| {
        let relay = listed.relay.map(usize::from);
        let relay = relay.and_then(|place| content.relays.get(place));
        Record {
            addr: PeerAddr {
                peer: listed.peer,
                ips: listed.ips.into_iter().collect(),
                relays: relay.into_iter().cloned().collect(),
            },
            renewed: slot.hour * HOUR + u64::from(listed.minute),
        }
    });
    Ok(records.collect())
}

#[cfg(feature = "test-support")]
mosaik_base::fuzz::formats::pin_types!("discovery/content of a DHT slot": Content);
