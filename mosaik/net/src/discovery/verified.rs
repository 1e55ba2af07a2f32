//! Remembers which entries have been verified, so that each signature is checked only once.
//!
//! After a start or a partition, a node receives the same entry by gossip and from several exchanges
//! at once. The result of the check depends only on the entry's bytes and the network, so all nodes
//! of a process share one table. With it, the simulation `hundred_nodes_start_roll_and_heal` takes
//! 8.5 seconds in an optimized build, and without it 20.6 seconds.

use std::{
    collections::HashMap,
    sync::{Arc, LazyLock, Mutex, Weak},
};

use mosaik_base::rt::lock;

use super::{
    EntryError,
    proto::entry::{Record, SignedEntry},
};

/// The records by their signatures. The table keeps none alive, so the limits of the catalogs bound it.
static VERIFIED: LazyLock<Mutex<HashMap<[u8; 64], Weak<Record>>>> = LazyLock::new(Mutex::default);

/// Like [`Record::verify`], but returns the existing record if the same bytes have passed before.
pub(super) fn verify(signed: SignedEntry, network: &[u8; 32]) -> Result<Arc<Record>, EntryError> {
    let signature = signed.signature();
    let known = lock(&VERIFIED).get(&signature).and_then(Weak::upgrade);
    if let Some(record) = known
        && *record.signed() == signed
        && record.body().network == *network
    {
        return Ok(record);
    }

    let record = Arc::new(Record::verify(signed, network)?);
    let mut verified = lock(&VERIFIED);
    if verified.len() == verified.capacity() {
        verified.retain(|_, record| record.strong_count() > 0);
        // Leave room, or a table that is nearly full of live records would be swept at each call.
        let live = verified.len();
        verified.reserve(live);
    }
    verified.insert(signature, Arc::downgrade(&record));
    Ok(record)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::discovery::proto::entry::tests::record;

    #[test]
    fn known_signature_passes_only_with_its_bytes_and_network() {
        let original = record(41, 1, 0, false);
        let network = original.body().network;
        let first = verify(original.signed().clone(), &network).unwrap();
        let again = verify(original.signed().clone(), &network).unwrap();
        assert!(Arc::ptr_eq(&first, &again));

        let foreign = verify(original.signed().clone(), &[0xee; 32]);
        assert_eq!(foreign, Err(EntryError::ForeignNetwork));

        // An encoded entry ends with its signature.
        let mut forged = record(41, 1, 1, false).signed().to_bytes();
        *forged.last_chunk_mut().unwrap() = original.signed().signature();
        let forged = SignedEntry::from_bytes(&forged).unwrap();
        assert_eq!(verify(forged, &network), Err(EntryError::BadSignature));
    }
}
