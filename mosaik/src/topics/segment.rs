//! The file of a segment, which is written once and never changed.
//!
//! | bytes | content |
//! |---|---|
//! | 1 | the format, 1 |
//! | 4 | the length of the header, little-endian |
//! | any | the [`Header`] in postcard |
//! | 16 | the start of the BLAKE3 hash of all of the above |
//! | any | the pages, each a sequence of [`Block`]s in postcard |
//!
//! Each block has its own hash, so a reader verifies only the page that it needs.

use std::{collections::BTreeMap, io, ops::Range};

use bytes::Bytes;
use mosaik_base::wire;
use serde::{Deserialize, Serialize};

use super::state::{
    block::{Block, Layout},
    log::SegmentId,
    position::{Hash, TopicPosition, shortened},
};

#[cfg(any(test, fuzzing))]
#[path = "../../harnesses/segments.rs"]
mod fuzz;

const FORMAT: u8 = 1;
const PREFIX_LEN: usize = 5;
const EXTENSION: &str = ".segment";
/// A page takes no further block once it has this size.
pub(super) const PAGE_BYTES: u64 = 512 << 10;

impl SegmentId {
    pub(crate) fn file_name(&self) -> String {
        format!("{:020}-{}{EXTENSION}", self.first, self.end)
    }

    pub(crate) fn of_file_name(name: &str) -> Option<Self> {
        let (first, end) = name.strip_suffix(EXTENSION)?.split_once('-')?;
        let id = Self {
            first: first.parse().ok()?,
            end: end.parse().ok()?,
        };
        // Parsing also accepts other spellings of a number, which we would never have written.
        (id.file_name() == name).then_some(id)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Header {
    /// The types of the messages, so that the file can be read without its topic.
    layouts: Vec<Layout>,
    /// The last message before the segment.
    after: TopicPosition,
    /// The last message and the length of each page.
    pages: Vec<(TopicPosition, u32)>,
    /// For each outbox, the numbers of the marks whose next message may be in the segment.
    pub(super) links: BTreeMap<u64, Range<u64>>,
}

/// Returns the file in parts. The records of a large block are a part of their own, so that they are not copied.
pub(super) fn encode(
    layouts: Vec<Layout>,
    blocks: &[Block],
) -> Result<Vec<Bytes>, postcard::Error> {
    let after = blocks.first().map(|block| block.after).unwrap_or_default();
    let mut header = Header {
        layouts,
        after,
        ..Header::default()
    };
    for block in blocks {
        let len =
            postcard::serialize_with_flavor(block, postcard::ser_flavors::Size::default())? as u32;
        match header
            .pages
            .last_mut()
            .filter(|(_, len)| u64::from(*len) < PAGE_BYTES)
        {
            Some(page) => *page = (block.end(), page.1 + len),
            None => header.pages.push((block.end(), len)),
        }
        if let Some(origin) = &block.origin {
            let start = origin.after;
            let end = origin.after.saturating_add(block.count.into());
            let known = header.links.entry(origin.link).or_insert(start..end);
            *known = start.min(known.start)..end.max(known.end);
        }
    }
    let encoded = postcard::to_io(&header, Vec::new())?;
    let mut part = [
        &[FORMAT][..],
        &(encoded.len() as u32).to_le_bytes(),
        &encoded,
    ]
    .concat();
    part.extend(shortened(blake3::hash(&part)));

    let mut parts = Vec::new();
    for block in blocks {
        let Block {
            after,
            count,
            time,
            layout,
            origin,
            records,
            hash,
        } = block;
        // This is how postcard encodes a block: its fields in their order, and a length before the bytes.
        part = postcard::to_io(&(after, count, time, layout, origin, records.len()), part)?;
        if records.len() >= wire::MIN_SHARED {
            parts.push(std::mem::take(&mut part).into());
            parts.push(records.clone());
        } else {
            part.extend_from_slice(records);
        }
        part.extend_from_slice(hash);
    }
    parts.push(part.into());
    Ok(parts)
}

/// Checks that `file` is the whole segment. Damage has the kind [`io::ErrorKind::InvalidData`].
pub(crate) fn verify(id: SegmentId, file: &[u8]) -> io::Result<()> {
    let read = |range: Range<usize>| Ok(file[range].to_vec());
    let segment = Parser::open(id, file.len() as u64, &read)?;
    (0..segment.header.pages.len()).try_for_each(|index| segment.page(index).map(drop))
}

/// Whether the file is intact, but from a later version. Such a file is not damaged, and must not be replaced.
pub(crate) fn is_unknown_format(error: &io::Error) -> bool {
    error
        .get_ref()
        .is_some_and(|inner| inner.is::<UnknownFormat>())
}

#[derive(Debug, thiserror::Error)]
#[error("a segment has format {0}, this version knows {FORMAT}; run the version that wrote it")]
struct UnknownFormat(u8);

/// A file whose header is verified.
pub(crate) struct Parser<'a> {
    pub(super) header: Header,
    /// The place of the first page.
    body: usize,
    read: &'a dyn Fn(Range<usize>) -> io::Result<Vec<u8>>,
}

impl<'a> Parser<'a> {
    /// `read` gets only ranges within `len`.
    pub(super) fn open(
        id: SegmentId,
        len: u64,
        read: &'a dyn Fn(Range<usize>) -> io::Result<Vec<u8>>,
    ) -> io::Result<Self> {
        check(
            (PREFIX_LEN as u64..=wire::MAX_FRAME as u64).contains(&len),
            "its length is wrong",
        )?;
        let [format, a, b, c, d] = read(0..PREFIX_LEN)?[..] else {
            return Err(damaged("it is cut short"));
        };
        let body =
            u64::from(u32::from_le_bytes([a, b, c, d])) + (PREFIX_LEN + size_of::<Hash>()) as u64;
        check(body <= len, "it is cut short")?;
        let bytes = read(0..body as usize)?;
        let (hashed, hash) = bytes.split_at(bytes.len() - size_of::<Hash>());
        check(
            shortened(blake3::hash(hashed)) == hash,
            "its header does not match its hash",
        )?;
        if format != FORMAT {
            return Err(io::Error::other(UnknownFormat(format)));
        }
        let header: Header =
            wire::decode(&hashed[PREFIX_LEN..]).map_err(|_| damaged("its header is malformed"))?;
        let ends = (
            header.after.offset.checked_add(1),
            header.pages.last().map(|(end, _)| *end),
        );
        check(
            ends == (Some(id.first), Some(id.end)),
            "it holds another segment",
        )?;
        check(
            body + header
                .pages
                .iter()
                .map(|(_, len)| u64::from(*len))
                .sum::<u64>()
                == len,
            "its length is wrong",
        )?;
        Ok(Self {
            header,
            body: body as usize,
            read,
        })
    }

    /// Reads the block with the message after `offset`, and the rest of its page.
    pub(super) fn blocks_after(&self, offset: u64) -> io::Result<Vec<Block>> {
        let index = self
            .header
            .pages
            .iter()
            .position(|(end, _)| end.offset > offset);
        let mut blocks = index.map_or(Ok(Vec::new()), |index| self.page(index))?;
        blocks.retain(|block| block.end().offset > offset);
        Ok(blocks)
    }

    fn page(&self, index: usize) -> io::Result<Vec<Block>> {
        let earlier = &self.header.pages[..index];
        let (end, len) = self.header.pages[index];
        let start = self.body + earlier.iter().map(|(_, len)| *len as usize).sum::<usize>();
        let bytes = (self.read)(start..start + len as usize)?;
        let mut rest = &bytes[..];
        let mut blocks = Vec::new();
        let mut after = earlier.last().map_or(self.header.after, |(end, _)| *end);
        while !rest.is_empty() {
            let block: Block;
            (block, rest) =
                wire::decode_first(rest).map_err(|_| damaged("a block is malformed"))?;
            check(
                block.after == after && block.hash == block.digest(),
                "a block does not match its hash",
            )?;
            after = block.end();
            blocks.push(block);
        }
        check(after == end, "a page does not match the header").map(|()| blocks)
    }
}

fn check(holds: bool, why: &str) -> io::Result<()> {
    if holds { Ok(()) } else { Err(damaged(why)) }
}

fn damaged(why: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("the file is damaged: {why}"),
    )
}

#[cfg(test)]
mod tests {
    use mosaik_base::rt::fs;

    use super::*;
    use crate::topics::state::block::Origin;

    #[test]
    fn file_of_large_and_small_blocks_is_sound() {
        let mut blocks = Vec::<Block>::new();
        for len in [10, wire::MIN_SHARED, 1 << 20, 20, 700 << 10] {
            let mut block = Block {
                after: blocks.last().map(Block::end).unwrap_or_default(),
                count: 1,
                origin: Some(Origin {
                    link: 5,
                    after: 6,
                    stamps: vec![7],
                }),
                records: (0..len).map(|at| (at % 251) as u8).collect(),
                ..Block::default()
            };
            block.hash = block.digest();
            blocks.push(block);
        }
        let parts = encode(Vec::new(), &blocks).unwrap();
        assert_eq!(parts[1].as_ptr(), blocks[1].records.as_ptr());

        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("segment");
        fs::store_parts(dir.path(), &path, &parts).unwrap();
        let id = SegmentId {
            first: 1,
            end: blocks[4].end(),
        };
        verify(id, &fs::read(&path).unwrap()).unwrap();
    }

    #[test]
    fn later_format_is_damage_only_if_hash_fails() {
        let id = SegmentId {
            first: 1,
            end: TopicPosition::default(),
        };
        let mut file = vec![FORMAT + 1, 0, 0, 0, 0];
        file.extend(shortened(blake3::hash(&file)));
        let error = verify(id, &file).unwrap_err();
        assert!(is_unknown_format(&error), "{error}");
        assert_ne!(error.kind(), io::ErrorKind::InvalidData);

        file[0] += 1;
        let error = verify(id, &file).unwrap_err();
        assert!(!is_unknown_format(&error), "{error}");
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    }
}
