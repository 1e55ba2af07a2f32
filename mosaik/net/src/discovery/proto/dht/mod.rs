//! The records that a network keeps in the DHT, and the schedule for reading and writing them.
//!
//! Each hour a network has four [`Slot`]s in the DHT, which only its members can find and read. A
//! slot holds the `Record`s of up to 16 peers, each with addresses and a timestamp. Every node
//! reads all slots. A node writes to one slot, unless eight peers of its catalog are listed. So a
//! large network writes no more than a small one.
//!
//! A write replaces a whole slot, so concurrent writers may overwrite each other. A node therefore
//! merges its own record with the records that it has read. Shortly afterwards it reads the slot
//! again to confirm the write. [`Listing`] makes these decisions.

pub(crate) mod budget;
mod listing;
mod record;
#[cfg(test)]
mod tests;

pub(crate) use listing::{Listing, ReadContext, Write};
pub(crate) use record::{MAX_IPS, Page, Record, Slot, decode, encode, relay, slots};
