//! Exchanges between two catalogs, without a network.

use std::{
    assert_matches,
    collections::{BTreeSet, VecDeque},
};

use mosaik_base::wire;
use proptest::prelude::*;

use super::{super::entry::tests::*, *};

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

/// The hello of a side with `count` entries that the receiver lacks.
fn hello(count: u64) -> Message {
    let summary = Summary {
        count,
        fingerprint: 7,
    };
    Message::Hello {
        summary,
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
    receive(&mut exchange, &b, hello(1));
    let mut gone = |count| receive(&mut exchange, &b, Message::Gone(vec![buried(5); count]));
    assert_matches!(gone(MAX_GONE + 1)[..], [Output::Abort(_)]);
    assert_matches!(gone(MAX_GONE)[..], [Output::Suspect(_)]);
    assert_matches!(gone(1)[..], [Output::Abort(_)]);
}

#[test]
fn message_out_of_order_aborts() {
    let holdings = holdings(1..9);
    let ranges = |count| Message::Ranges(vec![Summary::default(); count]);
    let entries = [Message::Done, Message::Batch(vec![]), Message::Gone(vec![])];
    let searching = hello(5);
    let streaming = hello(1);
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
