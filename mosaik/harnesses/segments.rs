//! The harness for the segment files of durable topics.

#[cfg(test)]
#[path = "formats/lists/topics.rs"]
mod formats;

use mosaik_base::{fuzz::harness, wire};

use super::{Header, PREFIX_LEN, Parser, encode, verify};
use crate::topics::state::{
    block::{Block, Layout, Origin, Record},
    log::SegmentId,
    position::shortened,
};

harness!("segments", file, || {
    let mut blocks = Vec::<Block>::new();
    for origin in [
        None,
        Some(Origin {
            link: 1,
            after: 2,
            stamps: vec![3],
        }),
    ] {
        let (after, mut records) = (
            blocks.last().map(Block::end).unwrap_or_default(),
            Vec::new(),
        );
        Record {
            key: None,
            payload: b"datum",
        }
        .write(&mut records);
        let block = Block {
            after,
            count: 1,
            origin,
            records: records.into(),
            ..Block::default()
        };
        blocks.push(Block {
            hash: block.digest(),
            ..block
        });
    }
    vec![encode(vec![Layout::default()], &blocks).unwrap().concat()]
});

/// Reads a file as the segment that its header names, and writes its first page again.
fn file(bytes: &[u8]) -> Option<()> {
    let (header, rest) = wire::decode_first::<Header>(bytes.get(PREFIX_LEN..)?).ok()?;
    let id = SegmentId {
        first: header.after.offset.wrapping_add(1),
        end: header.pages.last()?.0,
    };
    drop(verify(id, bytes));
    let head = &bytes[..bytes.len() - rest.len()];
    let hash = shortened(blake3::hash(head));
    let file = [head, &hash, rest.get(hash.len()..)?].concat();
    verify(id, &file).ok()?;
    let read = |range: std::ops::Range<usize>| Ok(file[range].to_vec());
    let blocks = Parser::open(id, file.len() as u64, &read)
        .unwrap()
        .page(0)
        .unwrap();
    verify(
        SegmentId {
            end: blocks.last()?.end(),
            ..id
        },
        &encode(header.layouts, &blocks).unwrap().concat(),
    )
    .unwrap();
    Some(())
}
