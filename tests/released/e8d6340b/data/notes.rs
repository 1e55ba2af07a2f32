//! Reads the notes that version 0.1.4 keeps in unrelated fields of a topic and of a key directory.
//!
//! No public method returns these notes, so this file takes them from fresh exports of the running groups. Postcard stores no
//! field names, so the structs below repeat the stored layouts field by field, also where nothing reads the field.

#![allow(dead_code)]

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    path::Path,
    process::Command,
};

use anyhow::{Context as _, Result, bail};
use mosaik::{Network, PeerId, groups::Export, keyed::KeyPhase, topics::TopicPosition};
use serde::{Deserialize, Serialize};

use crate::types::run_at;

/// The offset in a queue's `failures` at which its workers begin. Each worker takes two words.
const WORKERS: u64 = 2 << 62;
/// The offset at which the due times begin. Each due time takes three words.
const DUES: u64 = 3 << 62;
/// The low bits of a due time's slot hold the time, and the high bits hold the job's offset.
const TIME_BITS: u32 = 44;

/// The writer saves this value in `notes.json`, and the tests compare it with the notes that they find.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct Notes {
    /// The id of the worker in each slot of the queue `payers`. A vacant slot has the id 0.
    pub workers: Vec<u64>,
    /// The due time of each postponed job, by the job's offset, in milliseconds since 1970.
    pub dues: BTreeMap<u64, u64>,
    /// The declared queues that the topic has recorded.
    pub declared_queues: Vec<String>,
    /// The record of each deleted market, by its key.
    pub deletions: BTreeMap<u64, Deletion>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct Deletion {
    /// In milliseconds since 1970.
    pub time: u64,
    pub is_forced: bool,
    pub has_export: bool,
    /// The final positions of the key's links, still encoded, after their length.
    pub ends: Vec<u8>,
}

impl Notes {
    /// Reads the notes of the network that `node` belongs to. `mosaik` is the path of the CLI, which alone can export a topic.
    pub async fn read(node: &Network, folder: &str, mosaik: &Path) -> Result<Self> {
        let topic = export_topic(node, folder, mosaik)?;
        let queue = topic.shares.get("payers").context("the queue is missing")?;
        let workers = slots(queue, WORKERS, 2).map(|id| id as u64).collect();
        let mut dues = BTreeMap::new();
        for slot in slots(queue, DUES, 3) {
            let offset = slot >> TIME_BITS;
            let time = slot & ((1 << TIME_BITS) - 1);
            dues.insert(offset as u64, time as u64);
        }
        // A declared queue is recorded as a link from the topic to itself.
        let links = topic.inbox.links.into_keys();
        let own_links = links.filter(|(sender, _)| sender == "topic:tasks");
        let declared_queues = own_links.map(|(_, queue)| queue).collect();

        let exporting = node.groups().export("keys:market", None, None).await?;
        let directory: Directory = exporting.collect().await?.decode()?;
        let mut deletions = BTreeMap::new();
        for (generation, text) in &directory.rivals {
            // The note on the balancing is in the same field, but has no tombstone.
            if directory.tombstones.contains(generation) {
                let (key, deletion) = decode_deletion(text)?;
                deletions.insert(key, deletion);
            }
        }
        Ok(Self {
            workers,
            dues,
            declared_queues,
            deletions,
        })
    }
}

fn export_topic(node: &Network, folder: &str, mosaik: &Path) -> Result<Topic> {
    let backup = tempfile::tempdir()?;
    let mut command = Command::new(mosaik);
    command.arg("backup").arg(backup.path()).arg("topic:tasks");
    run_at(node, folder, &mut command)?;
    for entry in fs::read_dir(&backup)? {
        let path = entry?.path();
        if path.extension() == Some("export".as_ref()) {
            return Ok(Export::read(File::open(path)?)?.decode()?);
        }
    }
    bail!("the backup has no export")
}

/// Joins the words of each slot in the table that begins at `start`. The least significant word comes first.
fn slots(queue: &Queue, start: u64, words: u64) -> impl Iterator<Item = u128> {
    (0..).map_while(move |slot| {
        let mut value = 0;
        for word in 0..words {
            let bits = queue.failures.get(&(start + slot * words + word))?;
            value |= u128::from(*bits) << (32 * word);
        }
        Some(value)
    })
}

/// Decodes a text that has a key between two zeros, and then one character for each byte of the record.
fn decode_deletion(text: &str) -> Result<(u64, Deletion)> {
    let note = text.strip_prefix('\0').context("the text is no note")?;
    let (key, record) = note.split_once('\0').context("the note has no key")?;
    let bytes: Vec<u8> = record.chars().map(u8::try_from).collect::<Result<_, _>>()?;
    // The time is a varint: seven bits a byte, and only its last byte lacks the highest bit.
    let last = bytes.iter().position(|byte| *byte < 0x80);
    let (varint, rest) = bytes.split_at(last.context("the note has no time")? + 1);
    let digits = varint.iter().rev().map(|byte| u64::from(byte & 0x7f));
    let [is_forced, has_export, ends @ ..] = rest else {
        bail!("the note has no flags");
    };
    let deletion = Deletion {
        time: digits.fold(0, |time, digit| (time << 7) | digit),
        is_forced: *is_forced == 1,
        has_export: *has_export == 1,
        ends: ends.to_vec(),
    };
    Ok((key.parse()?, deletion))
}

type Hash = [u8; 16];

#[derive(Deserialize)]
struct Topic {
    limits: Limits,
    declared: Option<Limits>,
    start: TopicPosition,
    start_time: u64,
    end: TopicPosition,
    end_time: u64,
    segments: Vec<Segment>,
    tail: Vec<Block>,
    bytes: u64,
    tail_bytes: u64,
    open_bytes: u64,
    layouts: BTreeMap<u64, (Layout, u64)>,
    consumers: BTreeMap<String, Consumer>,
    shares: BTreeMap<String, Queue>,
    refused_bytes: u64,
    stall: Option<String>,
    pins: BTreeMap<u64, u64>,
    age: u64,
    age_marks: Vec<(u64, u64)>,
    once_positions: BTreeMap<Hash, TopicPosition>,
    once_ages: Vec<(u64, Hash)>,
    inbox: Inbox,
    senders: BTreeMap<u64, u128>,
}

#[derive(Deserialize)]
struct Limits {
    retain_millis: u64,
    retain_bytes: u64,
    remember_millis: u64,
    keeps_unread: bool,
}

#[derive(Deserialize)]
struct Segment {
    first: u64,
    end: TopicPosition,
    bytes: u64,
    end_time: u64,
    is_lost: bool,
}

#[derive(Deserialize)]
struct Block {
    after: TopicPosition,
    count: u32,
    time: u64,
    layout: u64,
    origin: Option<(u64, u64, Vec<u64>)>,
    records: Vec<u8>,
    hash: Hash,
}

#[derive(Deserialize)]
struct Layout {
    schema: Vec<u8>,
    has_key: bool,
}

#[derive(Deserialize)]
struct Consumer {
    position: TopicPosition,
    holder: Option<(u64, Hash)>,
}

#[derive(Deserialize)]
struct Queue {
    id: u64,
    tries: u32,
    nodes: Vec<PeerId>,
    finished: BTreeMap<u64, u64>,
    failures: BTreeMap<u64, u32>,
    letters: BTreeMap<u64, Letter>,
    letter_bytes: u64,
    queued: BTreeSet<u64>,
    missed: u64,
    missed_at: (u64, u64),
    takeovers: u32,
}

#[derive(Deserialize)]
struct Letter {
    offset: u64,
    layout: u64,
    key: Option<u128>,
    payload: Vec<u8>,
    reason: String,
    failures: u32,
    time: u64,
}

#[derive(Deserialize)]
struct Inbox {
    links: BTreeMap<(String, String), Link>,
    refusal: Vec<String>,
    is_imported: bool,
}

#[derive(Deserialize)]
struct Link {
    position: (u64, u128),
    block: Option<(u64, String)>,
    origins: Vec<u128>,
}

#[derive(Deserialize)]
struct Directory {
    id: u128,
    epoch: u64,
    entries: BTreeMap<String, Entry>,
    deleted: BTreeMap<String, bool>,
    tombstones: BTreeSet<u128>,
    rivals: BTreeMap<u128, String>,
    others: BTreeMap<u128, bool>,
    holds: BTreeMap<u64, u64>,
}

#[derive(Deserialize)]
struct Entry {
    generation: u128,
    phase: KeyPhase,
    founders: usize,
    needs_import: bool,
    hosts: Vec<PeerId>,
    leaving: Vec<PeerId>,
    freeze: Option<u64>,
}
