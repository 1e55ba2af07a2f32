//! Harnesses for the messages of discovery, catalog entries and their pages, and DHT records.

#[cfg(feature = "test-support")]
#[path = "formats/lists/discovery.rs"]
mod formats;

use std::sync::{Arc, LazyLock};

use mosaik_base::{
    fuzz::{encode, harness, round_trips, samples},
    id::{self, PeerAddr, SecretKey},
    wire,
};

use super::{
    Entry,
    announcement::Announcement,
    frame::Frame,
    proto::{
        entry::{AccessTicket, Body, GroupInfo, Record, SignedEntry, TopicInfo},
        offer::Offer,
        pages::Page,
        ranges::Summary,
        sync::{Exchange, Holdings, Input, Message},
    },
};

const NETWORK: [u8; 32] = [7; 32];

static KEY: LazyLock<SecretKey> = LazyLock::new(|| SecretKey::from_bytes([1; 32]));

fn body() -> Body {
    let addr = format!("{}@10.0.0.1:1,[::1]:2,https://relay.example/", KEY.peer());
    let addr: PeerAddr = addr.parse().unwrap();
    let ticket = AccessTicket {
        class: "class".into(),
        data: "data".into(),
    };
    Body {
        tags: ["tag".into()].into(),
        produces: vec![topic("produced", [2; 32])],
        consumes: vec![topic("consumed", [3; 32])],
        groups: vec![group()],
        offers: vec![Offer::Fence("produced".into(), [1, 2, 3], Some(4))],
        tickets: vec![ticket],
        ..Body::new(NETWORK, addr, 1, 1)
    }
}

fn topic(name: &str, fingerprint: [u8; 32]) -> TopicInfo {
    TopicInfo {
        name: name.into(),
        fingerprint: Some(fingerprint),
    }
}

fn group() -> GroupInfo {
    GroupInfo {
        name: "group".into(),
        writer: true,
        charter: Some([4; 16]),
    }
}

/// A valid entry.
pub fn entry() -> Entry {
    Entry::new(Arc::new(Record::sign(body(), &KEY).unwrap()), None)
}

round_trips!("frames": Frame, Announcement);

harness!("frames", exchange, || {
    let hello = encode(&Message::Hello {
        summary: Summary {
            count: 1,
            fingerprint: 2,
        },
        buried: None,
    });
    let after_hello = |message| [hello.clone(), message].concat();
    samples::<Message>().into_iter().map(after_hello).collect()
});

fn exchange(mut bytes: &[u8]) -> Option<()> {
    let (mut exchange, holdings) = (Exchange::new(), Holdings::default());
    while !bytes.is_empty() {
        let (message, rest) = wire::decode_first(bytes).ok()?;
        exchange.handle(Input::Received(message), &holdings, &mut Vec::new());
        bytes = rest;
    }
    Some(())
}

harness!("entries", signed_entry, || vec![sign(&encode(&body()))]);

fn signed_entry(bytes: &[u8]) -> Option<()> {
    let record = verify(bytes)?.with_pages(&[]);
    assert_eq!(record.signed().claimed_peer(), Some(record.peer()));
    assert_eq!(verify(&record.signed().to_bytes()).as_ref(), Some(&record));
    drop(format!("{:?}", Entry::new(Arc::new(record), None)));
    Some(())
}

harness!("entries", entry_body, || vec![encode(&body())]);

fn entry_body(bytes: &[u8]) -> Option<()> {
    signed_entry(&sign(bytes))
}

harness!("entries", page, || {
    // The length of a list, and then items with their variant numbers.
    let topic = topic("paged", [5; 32]);
    vec![encode(&(
        3_u8,
        (0_u8, group()),
        (1_u8, &topic),
        (2_u8, &topic),
    ))]
});

/// Adds a page to an entry that refers to it, and to a page that never arrives.
fn page(bytes: &[u8]) -> Option<()> {
    let id = id::digest("mosaik/discovery/page/1", bytes);
    let page = Page::read(&id, bytes.to_vec().into())?;
    let mut body = body();
    body.pages = vec![id, [0; 32]];
    let record = verify(&sign(&encode(&body))).unwrap();
    assert_eq!(record.with_pages(&[page]).missing(), [[0; 32]]);
    Some(())
}

/// Signs any bytes as the body of an entry.
fn sign(body: &[u8]) -> Vec<u8> {
    let signature = KEY.sign(&[b"mosaik/discovery/entry/1\0", body].concat());
    [&encode(&body)[..], &signature].concat()
}

fn verify(bytes: &[u8]) -> Option<Record> {
    Record::verify(SignedEntry::from_bytes(bytes).ok()?, &NETWORK).ok()
}

#[cfg(feature = "dht")]
mod dht {
    use mosaik_base::fuzz::harness;

    use crate::discovery::proto::dht::{Record, Slot, decode, encode};

    harness!("records", records, || {
        let addr = super::body().addr;
        let record = |renewed| Record {
            addr: addr.clone(),
            renewed,
        };
        vec![encode(&[record(60), record(119)], usize::MAX).unwrap()]
    });

    /// Reads the content of a slot, as it is after decryption.
    fn records(bytes: &[u8]) -> Option<()> {
        let slot = Slot { hour: 1, number: 0 };
        let records = decode(slot, bytes).ok()?;
        // The encoder leaves out surplus addresses, but no record that the decoder has returned.
        let again = decode(slot, &encode(&records, usize::MAX).unwrap()).unwrap();
        let key = |record: &Record| (record.addr.peer, record.renewed);
        assert!(records.iter().map(key).eq(again.iter().map(key)));
        Some(())
    }
}
