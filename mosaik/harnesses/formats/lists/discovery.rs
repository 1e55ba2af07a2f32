//! The pinned messages of discovery, catalog entries and DHT records.

use crate::{
    discovery::{
        announcement::Announcement,
        frame::Frame,
        proto::{
            entry::{Body, Record, SignedEntry, TopicInfo},
            offer::{Offer, RestoreStage},
        },
    },
    fuzz::formats::{pin_layouts, pin_types},
    id::{GroupId, GroupKind, PeerAddr, SecretKey},
    wire,
};

pin_types! {
    "discovery/frame": Frame,
    "discovery/announcement": Announcement,
    "discovery/body of an entry": Body,
}

pin_layouts! {
    "discovery/signed entry": signed_entry,
    "discovery/offers": offers,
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
        software: "mosaik/0.1.4".into(),
        ..Body::new(network, addr(), 2, 3)
    };
    let record = Record::sign(body, &key()).unwrap();
    let sent = record.signed().to_bytes();
    let received = SignedEntry::from_bytes(&sent).unwrap();
    assert_eq!(Record::verify(received, &network).unwrap(), record);
    sent
}

/// An entry has no fields for these offers, so it lists them as topics with reserved names.
fn offers() -> Vec<u8> {
    let topic = TopicInfo {
        name: "topic".into(),
        fingerprint: Some([1; 32]),
    };
    let group = GroupId::from_bytes([2; 32]);
    let offers = [
        Offer::Produces(topic.clone()),
        Offer::Consumes(topic.clone()),
        Offer::Fence("topic", [3, 4, 5]),
        Offer::EndedTurn("topic", [6, 7, 8]),
        Offer::OpenJobs(topic),
        Offer::Service {
            name: "service",
            instance: 9,
            is_ready: false,
        },
        Offer::Restore(RestoreStage::Awaiting),
        Offer::Restore(RestoreStage::Sharing),
        Offer::Restore(RestoreStage::Lifting),
        Offer::Restore(RestoreStage::Lifted),
        Offer::Name("a name that is longer than one part"),
        Offer::Command,
        Offer::Kind(group, GroupKind::Plain),
        Offer::Kind(group, GroupKind::Key),
        Offer::Kind(group, GroupKind::Directory),
        Offer::Kind(group, GroupKind::Topic),
        Offer::OnDisk([10; 16]),
        Offer::Imported([11; 16], 12),
    ];
    let mut produces = Vec::new();
    let mut consumes = Vec::new();
    for offer in offers {
        offer.encode(&mut produces, &mut consumes);
    }
    wire::encode(&(produces, consumes)).unwrap()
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
