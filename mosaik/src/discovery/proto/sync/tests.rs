//! Exchanges between two catalogs, without a network.

use std::collections::{BTreeSet, VecDeque};

use proptest::prelude::*;

use super::{super::entry::tests::*, *};
use crate::wire;

/// A catalog of these entries.
pub(crate) fn holding(records: impl IntoIterator<Item = Arc<Record>>) -> Holdings {
    let entries = records.into_iter();
    Holdings {
        entries: entries
            .map(|record| (record.peer(), (record, Time(0))))
            .collect(),
        ..Holdings::default()
    }
}

fn holdings(peers: impl IntoIterator<Item = u8>) -> Holdings {
    holding(peers.into_iter().map(|n| Arc::new(record(n, 1, 0, false))))
}

/// The hello of the first release.
fn first_release_hello(holdings: &Holdings) -> Message {
    let mut digest = vec![0; 256];
    for (peer, (record, _)) in &holdings.entries {
        digest[usize::from(peer.as_bytes()[0])] ^= record.fingerprint();
    }
    Message::Hello {
        digest,
        buried: None,
    }
}

/// The messages that one side of an exchange has sent.
#[derive(Debug, Default)]
pub(crate) struct Sent(pub(crate) Vec<Message>);

impl Sent {
    pub(crate) fn bytes(&self) -> usize {
        let sizes = self
            .0
            .iter()
            .map(|message| wire::encode(message).unwrap().len());
        sizes.sum()
    }

    fn entries(&self) -> BTreeSet<&SignedEntry> {
        let batches = self.0.iter().flat_map(|message| match message {
            Message::Batch(batch) => &batch[..],
            _ => &[],
        });
        let checked = batches.inspect(|aged| assert_eq!(aged.age_millis, 9));
        checked.map(|aged| &aged.entry).collect()
    }
}

/// Runs an exchange that `a` begins.
pub(crate) fn exchange(a: &Holdings, b: &Holdings) -> [Sent; 2] {
    let mut sides = [(Exchange::new(), a), (Exchange::new(), b)];
    let mut sent = [Sent::default(), Sent::default()];
    let mut finished = [false; 2];
    let mut inbox = VecDeque::from([(0, Input::Begin)]);
    while let Some((at, input)) = inbox.pop_front() {
        let (exchange, holdings) = &mut sides[at];
        let mut out = Vec::new();
        let mut frames = Vec::new();
        exchange.handle(input, holdings, &mut out);
        for output in out {
            match output {
                Output::Send(message) => frames.push(message),
                Output::Stream { batches, gone } => {
                    frames.extend(batches.iter().map(|peers| holdings.batch(peers, Time(9))));
                    frames.extend((!gone.is_empty()).then_some(Message::Gone(gone)));
                    frames.push(Message::Done);
                }
                Output::Finished => finished[at] = true,
                Output::Abort(why) => panic!("{why}"),
                Output::Merge(_) | Output::Suspect(_) | Output::Refute(_) => {}
            }
        }
        inbox.extend(
            frames
                .iter()
                .map(|frame| (1 - at, Input::Received(frame.clone()))),
        );
        sent[at].0.extend(frames);
    }
    assert_eq!(finished, [true; 2]);
    sent
}

fn receive(exchange: &mut Exchange, holdings: &Holdings, message: Message) -> Vec<Output> {
    let mut out = Vec::new();
    exchange.handle(Input::Received(message), holdings, &mut out);
    out
}

#[test]
fn equal_catalogs_exchange_one_small_frame_each_way() {
    for holdings in [holdings([]), holdings(1..200)] {
        for sent in exchange(&holdings, &holdings) {
            assert_eq!(sent.0.len(), 1);
            assert!(sent.bytes() <= 16, "{sent:?}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// Each peer has an entry of version 0 or 1, or no entry, on each side.
    #[test]
    fn differences_are_sent_and_little_else(
        common in 0u8..120,
        versions in prop::collection::vec([prop::option::of(0u64..2), prop::option::of(0u64..2)], 0..20),
    ) {
        let mut sides = [holdings(0..common), holdings(0..common)];
        for (n, versions) in (common..).zip(&versions) {
            for (side, version) in sides.iter_mut().zip(versions) {
                let record = version.map(|update| Arc::new(record(n, 1, update, false)));
                side.entries.extend(holding(record).entries);
            }
        }
        let differences = versions.iter().filter(|[a, b]| a != b).count();
        let held = sides.each_ref().map(|side| {
            side.entries.values().map(|(record, _)| record.signed()).collect::<BTreeSet<_>>()
        });
        for (at, sent) in exchange(&sides[0], &sides[1]).iter().enumerate() {
            let needed = &held[at] - &held[1 - at];
            prop_assert!(sent.entries().is_superset(&needed));
            prop_assert!(sent.entries().len() <= needed.len() + differences);
        }
    }
}

#[test]
fn first_release_gets_differing_buckets_and_no_ranges() {
    let ours = holdings(1..41);
    for (theirs, missing) in [
        (holdings(1..40), Some(key(40).peer())),
        (ours.clone(), None),
    ] {
        let mut exchange = Exchange::new();
        let out = receive(&mut exchange, &ours, first_release_hello(&theirs));
        // Our digest never matches in the first release, so that release always sends and expects
        // `Done`.
        let [
            Output::Send(Message::Hello { .. }),
            Output::Stream { batches, .. },
        ] = &out[..]
        else {
            panic!("{out:?}");
        };
        let bucket = missing.map(|peer| peer.as_bytes()[0]);
        let peers = ours.entries.keys().copied();
        let expected: Vec<_> = peers
            .filter(|peer| Some(peer.as_bytes()[0]) == bucket)
            .collect();
        assert_eq!(batches.concat(), expected);
        assert_eq!(
            receive(&mut exchange, &ours, Message::Done),
            [Output::Finished]
        );
    }
}

#[test]
fn first_release_answers_outgoing_exchange() {
    let ours = holdings(1..9);
    let mut exchange = Exchange::new();
    exchange.handle(Input::Begin, &ours, &mut Vec::new());
    // The first release's bytes: a hello with 256 empty buckets and no `buried` entry, then `Done`.
    let hello = [&[0, 0x80, 2][..], &[0; 256], &[0]].concat();
    let out = receive(&mut exchange, &ours, wire::decode(&hello).unwrap());
    let [Output::Stream { batches, .. }] = &out[..] else {
        panic!("{out:?}");
    };
    assert_eq!(batches.concat().len(), 8);
    let done = wire::decode(&[3]).unwrap();
    assert_eq!(receive(&mut exchange, &ours, done), [Output::Finished]);
}

#[test]
fn dead_peers_are_sent_for_differing_ranges() {
    let mut a = holdings(1..4);
    let b = holdings(1..6);
    let buried = |n: u8| (key(n).peer(), record(n, 1, 0, false).version());
    a.gone = vec![buried(5), buried(3), buried(4)];
    let [sent, _] = exchange(&a, &b);
    assert!(
        sent.0.contains(&Message::Gone(vec![buried(5), buried(4)])),
        "{sent:?}"
    );
    // The other side accepts one short list.
    let mut exchange = Exchange::new();
    receive(&mut exchange, &b, first_release_hello(&a));
    let mut gone = |count| receive(&mut exchange, &b, Message::Gone(vec![buried(5); count]));
    assert!(matches!(gone(MAX_GONE + 1)[..], [Output::Abort(_)]));
    assert!(matches!(gone(MAX_GONE)[..], [Output::Suspect(_)]));
    assert!(matches!(gone(1)[..], [Output::Abort(_)]));
}

#[test]
fn message_out_of_order_aborts() {
    let holdings = holdings(1..9);
    let hello = |digest| Message::Hello {
        digest,
        buried: None,
    };
    let ranges = |count| Message::Ranges(vec![Summary::default(); count]);
    let entries = [Message::Done, Message::Batch(vec![]), Message::Gone(vec![])];
    let searching = hello(vec![5, 7]);
    let streaming = hello(vec![]);
    for (first, wrong) in [
        (None, [&entries[..], &[ranges(1)]].concat()),
        (
            Some(&searching),
            [&entries[..], &[ranges(15), ranges(17), searching.clone()]].concat(),
        ),
        (
            Some(&streaming),
            vec![ranges(0), ranges(1), streaming.clone()],
        ),
    ] {
        for message in wrong {
            let mut exchange = Exchange::new();
            if let Some(first) = first {
                receive(&mut exchange, &holdings, first.clone());
            }
            let out = receive(&mut exchange, &holdings, message.clone());
            assert!(
                matches!(out[..], [Output::Abort(_)]),
                "{first:?}, {message:?}: {out:?}"
            );
        }
    }
}
