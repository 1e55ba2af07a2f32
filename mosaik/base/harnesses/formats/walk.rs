//! Walks through one value of a type, by answering the requests of the type's `Deserialize`.
//!
//! The answers come from the bytes of a sample, or they are invented. In both cases the walk writes
//! down what the value means, such as `Welcome { boot: 301u64, mac: [0x02; 32] }`. That
//! text has the names of fields and variants and the widths of numbers, but no names of types.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
};

use data_encoding::HEXLOWER;
use serde::{Deserialize, de::Error as _};

use super::coverage::{Branch, Findings, Occurrence, Route};
use crate::{
    schema::{
        ReadError, Source,
        reader::{Container, Empty, Identifier, Layout, Mark, Member, RustType},
    },
    wire,
};

/// The texts for a type that rejects the name of its field. The second is a peer id.
const OTHER_TEXTS: [&str; 2] = [
    "text",
    "0707070707070707070707070707070707070707070707070707070707070707",
];

/// The same for bytes: the metadata of a call, and the schema and the outline of `u64`.
const OTHER_BYTES: [&[u8]; 3] = [b"\x01k\x01v", b"\x00\x01\x0a", b"\x01\x0a\x00\x00"];

/// Added to each invented number that is wider than a byte, so that its varint has two bytes.
const WIDE: u16 = 300;

/// Stops an enum whose first variant contains the enum itself.
const MAX_DEPTH: usize = 128;

pub(super) struct Walk<'de> {
    input: Input<'de>,
    /// The containers around the current part, from the outermost.
    frames: Vec<Frame>,
    /// Counts the invented numbers, so that neighbouring fields get different ones.
    invented: u8,
    pub(super) findings: Findings,
    /// The innermost part that the type has rejected.
    pub(super) rejected_at: Option<Route>,
    /// The text of the whole value, once the walk has ended.
    pub(super) meaning: String,
}

enum Input<'de> {
    /// The bytes that are not read yet.
    Sample(&'de [u8]),
    Invented(Invention),
}

/// Steers the walk through an invented value.
pub(super) struct Invention {
    /// The walk takes each branch on this route.
    pub(super) target: Route,
    /// Off the route, the walk avoids these branches, which keeps the samples short.
    pub(super) covered: BTreeSet<Branch>,
    pub(super) rejections: BTreeMap<Route, usize>,
}

/// A container that has begun.
struct Frame {
    container: Container,
    rust_name: &'static str,
    /// The number of members. An entry of a map counts as two.
    len: usize,
    /// The index of the current field or variant. All items of a list have the index 0.
    step: usize,
    /// The texts of the members that have ended.
    members: Vec<String>,
}

impl<'de> Walk<'de> {
    pub(super) fn reading(sample: &'de [u8]) -> Self {
        Self::new(Input::Sample(sample))
    }

    pub(super) fn inventing(invention: Invention) -> Self {
        Self::new(Input::Invented(invention))
    }

    fn new(input: Input<'de>) -> Self {
        Self {
            input,
            frames: Vec::new(),
            invented: 0,
            findings: Findings::default(),
            rejected_at: None,
            meaning: String::new(),
        }
    }

    fn route(&self) -> Route {
        self.frames.iter().map(|frame| frame.step).collect()
    }

    fn innermost(&mut self) -> &mut Frame {
        self.frames.last_mut().expect("a container has begun")
    }

    /// Reads the next part of the sample, or returns `invented` if there is no sample.
    fn read_or<T: Deserialize<'de>>(&mut self, invented: T) -> Result<T, ReadError> {
        let Input::Sample(unread) = &mut self.input else {
            return Ok(invented);
        };
        let (value, rest) = wire::decode_first(unread).map_err(ReadError::custom)?;
        *unread = rest;
        Ok(value)
    }

    /// Hands the text of a finished part to its container.
    fn write_down(&mut self, text: String) {
        match self.frames.last_mut() {
            Some(frame) => frame.members.push(text),
            None => self.meaning = text,
        }
    }

    fn leaf<T>(&mut self, invented: T, suffix: &str) -> Result<T, ReadError>
    where
        T: Deserialize<'de> + Display,
    {
        let value = self.read_or(invented)?;
        self.write_down(format!("{value}{suffix}"));
        Ok(value)
    }

    /// How often the type has rejected the nearest part around the current one, if it ever has.
    fn rejections(&self) -> Option<usize> {
        let Input::Invented(invention) = &self.input else {
            return None;
        };
        let route = self.route();
        let mut enclosing = (0..=route.len()).rev().map(|len| &route[..len]);
        enclosing.find_map(|part| invention.rejections.get(part).copied())
    }

    /// A number from 1 to 100, plus `offset`.
    fn invent_number(&mut self, offset: u16) -> u16 {
        self.invented = self.invented % 100 + 1;
        match self.rejections() {
            // Validation relates numbers to each other, as in "no stamp is newer than the last
            // change". Among three values, a few tries find a fitting combination.
            Some(tries) => {
                let hash = blake3::hash(format!("{tries} {}", self.invented).as_bytes());
                u16::from(hash.as_bytes()[0] % 3 + 1)
            }
            None => offset + u16::from(self.invented),
        }
    }

    /// The name of the nearest field or variant, which serves as the value of a string.
    fn nearest_name(&self) -> &'static str {
        let mut names = self.frames.iter().rev().filter_map(Frame::member_name);
        names.next().unwrap_or("text")
    }

    /// Notes that the innermost container may continue at `step`, and returns that branch.
    fn offer(&mut self, step: usize) -> Branch {
        self.innermost().step = step;
        let route = self.route();
        let owner = self.frames.iter().rposition(Frame::is_named).unwrap_or(0);
        let branch = Branch {
            owner: self.frames[owner].rust_name,
            route: route[owner..].into(),
        };
        let names: Vec<_> = self.frames.iter().filter_map(Frame::member_name).collect();
        let name = format!("`{}`", names.join("."));
        let offered = self.findings.offered.entry(branch.clone());
        offered.or_insert(Occurrence { route, name });
        branch
    }

    /// Selects one of the innermost container's `count` branches for an invented value. Returns
    /// `None` if no branch is of interest.
    fn select(&mut self, count: usize) -> Option<usize> {
        let branches: Vec<_> = (0..count).map(|step| self.offer(step)).collect();
        let Input::Invented(invention) = &self.input else {
            return None;
        };
        let mut here = self.route();
        here.pop();
        if let Some([step, ..]) = invention.target.strip_prefix(&here[..]) {
            return Some(*step);
        }
        branches.iter().position(|branch| {
            !invention.covered.contains(branch) && !self.findings.taken.contains(branch)
        })
    }

    fn take(&mut self, step: usize) {
        let branch = self.offer(step);
        self.findings.taken.insert(branch);
    }

    /// The number of items in the option, list or map that has just begun.
    fn count_items(&mut self) -> Result<usize, ReadError> {
        // A rejected part gets items too, because its other parts may refer to them.
        let is_wanted = self.select(1).is_some() || self.rejections().is_some();
        let count = self.read_or(usize::from(is_wanted))?;
        if count > 0 {
            self.take(0);
        }
        Ok(count)
    }
}

macro_rules! numbers {
    ($($read:ident -> $ty:ident, $invent:expr;)+) => {$(
        fn $read(&mut self, _: &'static str) -> Result<$ty, ReadError> {
            let invent: fn(&mut Self) -> $ty = $invent;
            let invented = invent(self);
            self.leaf(invented, stringify!($ty))
        }
    )+};
}

impl<'de> Source<'de> for Walk<'de> {
    numbers! {
        read_u16 -> u16, |walk| walk.invent_number(WIDE);
        read_u32 -> u32, |walk| walk.invent_number(WIDE).into();
        read_u64 -> u64, |walk| walk.invent_number(WIDE).into();
        read_u128 -> u128, |walk| walk.invent_number(WIDE).into();
        read_i8 -> i8, |walk| -(walk.invent_number(0) as i8);
        read_i16 -> i16, |walk| -(walk.invent_number(WIDE) as i16);
        read_i32 -> i32, |walk| -i32::from(walk.invent_number(WIDE));
        read_i64 -> i64, |walk| -i64::from(walk.invent_number(WIDE));
        read_i128 -> i128, |walk| -i128::from(walk.invent_number(WIDE));
        read_f32 -> f32, |walk| f32::from(walk.invent_number(0)) + 0.5;
        read_f64 -> f64, |walk| f64::from(walk.invent_number(0)) + 0.5;
    }

    fn read_u8(&mut self, _: &'static str) -> Result<u8, ReadError> {
        // All bytes of an id or a hash are equal, so that its text is short.
        let continues_array = self.frames.last().is_some_and(|frame| {
            matches!(frame.container, Container::Tuple(8..)) && frame.step > 0
        });
        let invented = match continues_array {
            true => self.invented,
            false => self.invent_number(0) as u8,
        };
        self.leaf(invented, "u8")
    }

    fn read_bool(&mut self, _: &'static str) -> Result<bool, ReadError> {
        self.leaf(true, "")
    }

    fn read_char(&mut self, _: &'static str) -> Result<char, ReadError> {
        let letter = self.read_or('c')?;
        self.write_down(format!("{letter:?}"));
        Ok(letter)
    }

    fn read_str(&mut self, _: &'static str) -> Result<&'de str, ReadError> {
        let invented = match self.rejections() {
            Some(tries) => OTHER_TEXTS[tries % OTHER_TEXTS.len()],
            None => self.nearest_name(),
        };
        let text: &'de str = self.read_or(invented)?;
        self.write_down(format!("\"{}\"", text.escape_default()));
        Ok(text)
    }

    fn read_bytes(&mut self, _: &'static str) -> Result<&'de [u8], ReadError> {
        let invented = match self.rejections() {
            Some(tries) => OTHER_BYTES[tries % OTHER_BYTES.len()],
            None => self.nearest_name().as_bytes(),
        };
        let bytes: &'de [u8] = self.read_or(invented)?;
        self.write_down(describe_bytes(bytes));
        Ok(bytes)
    }

    fn read_empty(&mut self, empty: Empty, _: &'static str) -> Result<(), ReadError> {
        if matches!(empty, Empty::Any | Empty::Ignored) {
            return Err(ReadError::custom("the type needs a self-describing format"));
        }
        self.write_down("()".into());
        Ok(())
    }

    fn end_leaf(&mut self, _: bool) {}

    fn begin(&mut self, container: &Container, ty: &RustType) -> Result<Layout, ReadError> {
        if self.frames.len() == MAX_DEPTH {
            return Err(ReadError::custom("the value is nested too deeply"));
        }
        self.findings.rust_names.insert(ty.name);
        self.frames.push(Frame {
            container: *container,
            rust_name: ty.name,
            len: 0,
            step: 0,
            members: Vec::new(),
        });
        let len = match container {
            Container::Option | Container::Seq => self.count_items()?,
            Container::Map => self.count_items()?.saturating_mul(2),
            Container::Newtype(_) | Container::Enum(..) => 1,
            Container::Tuple(len) | Container::TupleStruct(_, len) => *len,
            Container::TupleVariant(len) => *len,
            Container::Struct(_, names) | Container::StructVariant(names) => names.len(),
        };
        self.innermost().len = len;
        if matches!(container, Container::Option) && len == 0 {
            self.frames.pop();
            self.write_down("None".into());
            return Ok(Layout::Absent);
        }
        Ok(Layout::InOrder)
    }

    fn end(&mut self, _: &Container, error: Option<&ReadError>) -> Result<(), ReadError> {
        let frame = self.frames.pop().expect("a container has begun");
        if error.is_none() {
            self.write_down(frame.describe());
        }
        Ok(())
    }

    fn begin_member(&mut self, member: Member, rust_name: &'static str) -> Result<bool, ReadError> {
        self.findings.rust_names.insert(rust_name);
        if matches!(member, Member::Root | Member::Content) {
            return Ok(true);
        }
        let frame = self.innermost();
        let index = frame.members.len();
        frame.step = match frame.container {
            Container::Seq => 0,
            Container::Map => index % 2,
            _ => index,
        };
        Ok(index < frame.len)
    }

    fn end_member(&mut self, _: Member, error: Option<&ReadError>) -> Result<(), ReadError> {
        // The error passes through each enclosing member, and the first one is the innermost.
        if error.is_some() && self.rejected_at.is_none() {
            self.rejected_at = Some(self.route());
        }
        Ok(())
    }

    fn no_member(&self) -> ReadError {
        ReadError::custom("the type reads more members than it has announced")
    }

    fn size_hint(&self) -> Option<usize> {
        None
    }

    fn field(&mut self) -> Result<Option<&str>, ReadError> {
        unreachable!("the walk supplies all fields in order")
    }

    fn variant(&mut self) -> Result<Identifier<'_>, ReadError> {
        let Container::Enum(_, names) = self.innermost().container else {
            unreachable!("only an enum asks for a variant");
        };
        let invented = self.select(names.len()).unwrap_or(0);
        let index = self.read_or(invented)?;
        if index >= names.len() {
            return Err(ReadError::custom(format!("there is no variant {index}")));
        }
        self.take(index);
        self.findings.variant_names.insert(names[index]);
        Ok(Identifier::Index(index as u32))
    }

    fn identified(&mut self, _: Option<Mark>, _: &'static str) -> Result<(), ReadError> {
        Ok(())
    }

    fn unit_variant(&mut self) -> Result<(), ReadError> {
        Ok(())
    }
}

impl Frame {
    fn is_named(&self) -> bool {
        matches!(
            self.container,
            Container::Struct(..) | Container::Enum(..) | Container::TupleStruct(..)
        )
    }

    /// The name of the current field or variant, if the container's members have names.
    fn member_name(&self) -> Option<&'static str> {
        match self.container {
            Container::Struct(_, names)
            | Container::StructVariant(names)
            | Container::Enum(_, names) => names.get(self.step).copied(),
            _ => None,
        }
    }

    fn describe(&self) -> String {
        let members = self.members.join(", ");
        match self.container {
            // A newtype has no bytes of its own, so one may be added or removed freely.
            Container::Newtype(_) => members,
            Container::Option => format!("Some({members})"),
            // `Vec<u8>` and `Bytes` have the same encoding, so they get the same text.
            Container::Seq => match self.as_bytes() {
                Some(bytes) => describe_bytes(&bytes),
                None => format!("[{members}]"),
            },
            Container::Map => {
                let entries = self.members.chunks(2).map(|entry| entry.join(" => "));
                format!("{{{}}}", entries.collect::<Vec<_>>().join(", "))
            }
            Container::Tuple(_) | Container::TupleStruct(..) | Container::TupleVariant(_) => {
                match self.as_bytes().as_deref() {
                    Some([first, rest @ ..]) if rest.iter().all(|byte| byte == first) => {
                        format!("[{first:#04x}; {}]", self.len)
                    }
                    _ => format!("({members})"),
                }
            }
            Container::Struct(_, names) | Container::StructVariant(names) => {
                let fields = names.iter().zip(&self.members);
                let fields = fields.map(|(name, value)| format!("{name}: {value}"));
                format!("{{ {} }}", fields.collect::<Vec<_>>().join(", "))
            }
            Container::Enum(_, names) => {
                let variant = names[self.step];
                // postcard encodes `A(Fields)` like `A { … }`, and `A((x, y))` like `A(x, y)`.
                match members.chars().next() {
                    None => variant.into(),
                    Some('{') => format!("{variant} {members}"),
                    Some('(') => format!("{variant}{members}"),
                    Some(_) => format!("{variant}({members})"),
                }
            }
        }
    }

    /// The members, if each of them is a `u8`.
    fn as_bytes(&self) -> Option<Vec<u8>> {
        let as_byte = |member: &String| member.strip_suffix("u8")?.parse().ok();
        self.members.iter().map(as_byte).collect()
    }
}

fn describe_bytes(bytes: &[u8]) -> String {
    match bytes {
        [] => "[]".into(),
        _ => format!("[0x{}]", HEXLOWER.encode(bytes)),
    }
}
