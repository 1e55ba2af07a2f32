//! The pinned formats of durable topics: commands, state, requests to members, and segment files.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use mosaik_base::{
    fuzz::formats::{fingerprint, pin_layouts, pin_types},
    wire,
};

use crate::{
    fuzz::formats::signatures,
    topics::{
        message::{Failure, Holdings, Page, Request, Synced},
        proto::{
            exchange::{Answer, Turn},
            orders::QueueOutcome,
        },
        segment,
        state::{
            annex::Annex,
            append::Append,
            block::{Block, Layout, Origin, Record},
            consumer::{Claim, Commit, Renew},
            delayed::{AppendDue, AppendDueBy, Delay, DelayedAt6, DelayedOrder},
            log::{Command, Log, SegmentId},
            once::{AppendOnce, Requests},
            order::Order,
            position::TopicPosition,
            queue_upkeep::QueueUpkeep,
            runs::AppendInRun,
            upkeep::Upkeep,
        },
        summary::{DelayedPage, JobPage, LetterPage, Summary},
    },
};

type Output<C> = <C as Command>::Output;

pin_types! {
    "topics/state": Log,
    // The first byte is the level.
    "topics/annex at level 5": (u8, Annex),
    "topics/annex at level 6": (u8, Annex, Requests, DelayedAt6),
    "topics/append once": (AppendOnce, Output<AppendOnce>),
    "topics/append": Append,
    "topics/result of append": Output<Append>,
    "topics/append in a run": (AppendInRun, Output<AppendInRun>),
    "topics/claim": Claim,
    "topics/result of claim": Output<Claim>,
    "topics/commit": Commit,
    "topics/renew": Renew,
    "topics/upkeep": Upkeep,
    "topics/order": Order,
    "topics/result of order": Output<Order>,
    "topics/delay": Delay,
    "topics/result of delay": Output<Delay>,
    "topics/append of due messages": (AppendDue, Output<AppendDue>),
    "topics/append of messages due by a time": (AppendDueBy, Output<AppendDueBy>),
    "topics/order for a delayed message": DelayedOrder,
    "topics/upkeep of a queue": QueueUpkeep,
    "topics/request": Request,
    // Each response is a `Result` with this error.
    "topics/failure": Result<(), Failure>,
    "topics/page": Page,
    "topics/synced segments": Synced,
    "topics/holdings": Holdings,
    "topics/summary": Summary,
    // These three travel inside an `Open`.
    "topics/page of jobs": JobPage,
    "topics/outcome of an order for a queue": QueueOutcome,
    "topics/page of delayed messages": DelayedPage,
    "topics/list of segments": BTreeMap<SegmentId, bool>,
    "topics/page of dead letters": LetterPage,
    "topics/turn of a queue": Turn,
    "topics/answer to a worker": (Answer, TopicPosition),
    "topics/postponed jobs": Vec<(String, u64, Duration)>,
    "topics/header of a segment": segment::Header,
}

pin_layouts! {
    "topics/file of a segment": segment_file,
    "topics/name of a segment": segment_name,
    "topics/fingerprint of the state": fingerprint::<Log>,
    "topics/signatures of the methods": || signatures::<Log>(&METHODS),
    "topics/signatures of the methods at level 5": || signatures::<Log>(&METHODS_AT_5),
}

const METHODS: [&str; 12] = [
    "topic.append",
    "topic.claim",
    "topic.commit",
    "topic.renew",
    "topic.upkeep",
    "topic.order",
    "outbox.order",
    "outbox.receipt",
    "outbox.glance",
    "outbox.reached",
    "outbox.list",
    "outbox.read",
];

const METHODS_AT_5: [&str; 5] = [
    "topic.append_in_run",
    "topic.delay",
    "topic.append_due",
    "topic.delayed_order",
    "topic.queue_upkeep",
];

/// A block that came through a link, with one record that has a key and one that has none.
fn block() -> Block {
    let key = wire::decode(&[7]).unwrap();
    let written = [Some(key), None].map(|key| Record {
        key,
        payload: b"datum",
    });
    let mut records = Vec::new();
    for record in written {
        record.write(&mut records);
    }
    assert!(Record::all(&records).map(|(record, _)| record).eq(written));

    let block = Block {
        count: 2,
        time: 300,
        layout: 4,
        origin: Some(Origin {
            link: 5,
            after: 6,
            stamps: vec![8, 9],
        }),
        records: Bytes::from(records),
        ..Block::default()
    };
    Block {
        hash: block.digest(),
        ..block
    }
}

fn segment_id() -> SegmentId {
    SegmentId {
        first: 1,
        end: block().end(),
    }
}

fn segment_file() -> Vec<u8> {
    let file = segment::encode(vec![Layout::default()], &[block()])
        .unwrap()
        .concat();
    segment::verify(segment_id(), &file).unwrap();
    file
}

fn segment_name() -> Vec<u8> {
    let name = segment_id().file_name();
    assert_eq!(SegmentId::of_file_name(&name), Some(segment_id()));
    name.into_bytes()
}
