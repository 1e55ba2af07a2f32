//! The pinned messages of discovery, catalog entries and DHT records.

use mosaik_base::{
    fuzz::formats::{pin_layouts, pin_types},
    id::{PeerAddr, SecretKey},
};

use crate::discovery::{
    announcement::Announcement,
    frame::Frame,
    proto::entry::{Body, Record, SignedEntry},
};

pin_types! {
    "discovery/frame": Frame,
    "discovery/announcement": Announcement,
    "discovery/body of an entry": Body,
}

pin_layouts! {
    "discovery/signed entry": signed_entry,
}

#[cfg(feature = "dht")]
pin_layouts! {
    "discovery/records of a DHT slot": dht_records,
}

fn key() -> SecretKey {
    SecretKey::from_bytes([1; 32])
}

fn addr() -> PeerAddr {
    let text = format!("{}@192.0.2.1:300,https://relay.example/", key().peer());
    text.parse().unwrap()
}

fn signed_entry() -> Vec<u8> {
    let network = [7; 32];
    let body = Body {
        software: "mosaik/0.2.0".into(),
        ..Body::new(network, addr(), 2, 3)
    };
    let record = Record::sign(body, &key()).unwrap();
    let sent = record.signed().to_bytes();
    let received = SignedEntry::from_bytes(&sent).unwrap();
    assert_eq!(Record::verify(received, &network).unwrap(), record);
    sent
}

#[cfg(feature = "dht")]
fn dht_records() -> Vec<u8> {
    use crate::discovery::proto::dht::{self, Slot};

    let records = [dht::Record {
        addr: addr(),
        renewed: 67,
    }];
    let content = dht::encode(&records, usize::MAX).unwrap();
    let slot = Slot { hour: 1, number: 0 };
    assert_eq!(dht::decode(slot, &content).unwrap(), records);
    content
}
