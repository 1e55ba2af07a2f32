//! Supplies parsed JSON to a type, in the forms that serde_json accepts.

use std::{borrow::Cow, cell::Cell, slice, str::FromStr};

use serde::de::{Error as _, Unexpected};

use super::{
    log::{Entry, Event, Log, Request},
    tree::{self, Content, MAX_DEPTH, Node, RAW_NUMBER, RAW_VALUE, WRAPPED},
    writer::is_sample,
};
use crate::schema::{
    model::Type,
    reader::{
        Container, Empty, Form, Identifier, Layout, Mark, Member, ReadError, RustType, Source,
    },
};

/// The most containers around a value. Options and newtypes consume no text, so the text does not bound them.
const MAX_OPEN: usize = 4 * MAX_DEPTH;
/// The longest excerpt of a value in an error, in characters.
const MAX_EXCERPT: usize = 40;
/// The number of newtypes around a spoiled value. Each newtype of the user's type takes off one.
const LAYERS: usize = 8;
/// The name of those newtypes.
const LAYER: &str = "";

thread_local! {
    /// The number of leaves that this thread is reading.
    static WALKS: Cell<usize> = const { Cell::new(0) };
}

/// Whether the current value comes from a leaf. Under `tag`, `untagged` or `flatten`, serde's buffer hides the deserializer.
pub(crate) fn is_in_leaf() -> bool {
    WALKS.get() > 0
}

/// Whether a Rust type is the buffer in which serde keeps the content of `tag`, `untagged` and `flatten`.
pub(super) fn is_buffer(rust_name: &str) -> bool {
    rust_name.contains("::content::Content")
}

/// The part that a source takes in the check of a given text.
#[derive(Clone, Copy)]
pub(super) enum Mode<'de> {
    Plain,
    /// Like `Plain`, and records each step of the type.
    Logging(&'de Log),
    /// Offers the value at this address as nested newtypes, which even a `String` and a `serde_json::Value` reject.
    Spoiling {
        address: usize,
        layers: usize,
    },
}

impl Mode<'_> {
    pub(super) fn spoiling(address: usize) -> Self {
        Self::Spoiling {
            address,
            layers: LAYERS,
        }
    }
}

impl Node<'_> {
    #[inline(never)]
    pub(super) fn source<'de>(&'de self) -> Box<dyn Source<'de> + 'de> {
        self.source_in(Mode::Plain)
    }

    pub(super) fn source_in<'de>(&'de self, mode: Mode<'de>) -> Box<dyn Source<'de> + 'de> {
        WALKS.set(WALKS.get() + 1);
        Box::new(Walk {
            at: At::Value(self),
            open: Vec::new(),
            field: "",
            key_depth: None,
            mode,
        })
    }
}

struct Walk<'de> {
    at: At<'de>,
    /// The unread members of the containers around the current position, outermost first.
    open: Vec<Unread<'de>>,
    /// The name of the last field that was read.
    field: &'de str,
    /// The number of open containers at the last key, until the type asks for its value.
    key_depth: Option<usize>,
    mode: Mode<'de>,
}

impl Drop for Walk<'_> {
    fn drop(&mut self) {
        WALKS.set(WALKS.get() - 1);
    }
}

#[derive(Clone, Copy)]
enum At<'de> {
    Value(&'de Node<'de>),
    /// A string that may also stand for a number or a boolean.
    Key(&'de str),
    /// The content of a variant that is given only by its name.
    Nothing,
}

enum Unread<'de> {
    None,
    Items(slice::Iter<'de, Node<'de>>),
    Entries(slice::Iter<'de, (Cow<'de, str>, Node<'de>)>),
    /// One entry, which hands the text of a value to the type with this name.
    Verbatim {
        name: &'static str,
        text: &'de str,
    },
}

impl<'de> Walk<'de> {
    fn text(&self) -> &'de str {
        match self.at {
            At::Value(node) => node.text,
            At::Key(key) => key,
            At::Nothing => "nothing",
        }
    }

    fn content(&self) -> Option<&'de Content<'de>> {
        match self.at {
            At::Value(node) => Some(&node.content),
            At::Key(_) | At::Nothing => None,
        }
    }

    fn string(&self) -> Option<&'de str> {
        match (self.at, self.content()) {
            (At::Key(key), _) => Some(key),
            (_, Some(Content::String(text))) => Some(text),
            _ => None,
        }
    }

    fn is_null(&self) -> bool {
        matches!(self.at, At::Value(node) if node.text == "null")
    }

    fn next_key(&self) -> Option<&'de str> {
        match self.open.last()? {
            Unread::Entries(entries) => entries.as_slice().first().map(|(key, _)| &**key),
            Unread::Verbatim { name, .. } => Some(name),
            Unread::None | Unread::Items(_) => None,
        }
    }

    /// Only reading a value moves on to the next entry, so a type that skips one would get the same key forever.
    fn take_key(&mut self) -> Result<Option<&'de str>, ReadError> {
        let key = self.next_key();
        let depth = self.open.len();
        if key.is_some() && self.key_depth.replace(depth) == Some(depth) {
            return Err(ReadError::custom("the type has skipped the value of a key"));
        }
        Ok(key)
    }

    fn next_value(&mut self) -> Option<At<'de>> {
        let unread = self.open.last_mut()?;
        match unread {
            Unread::None => None,
            Unread::Items(items) => items.next().map(At::Value),
            Unread::Entries(entries) => entries.next().map(|(_, value)| At::Value(value)),
            &mut Unread::Verbatim { text, .. } => {
                *unread = Unread::None;
                Some(At::Key(text))
            }
        }
    }

    fn log(&self, event: impl FnOnce() -> Event) {
        if let Mode::Logging(log) = self.mode {
            let address = match self.at {
                At::Value(node) => Some(node.address()),
                At::Key(_) | At::Nothing => None,
            };
            log.borrow_mut().push(Entry {
                address,
                depth: self.open.len(),
                event: event(),
            });
        }
    }

    fn log_scalar(&self, ty: Type) {
        self.log(|| Event::Request(Request::Scalar(ty)));
    }

    fn log_end(&self, is_member: bool, error: Option<&ReadError>) {
        self.log(|| Event::End {
            is_member,
            outcome: error.map_or(Ok(()), |error| Err(error.wanted())),
        });
    }

    fn is_spoiled(&self) -> bool {
        matches!((self.mode, self.at), (Mode::Spoiling { address, layers: 1.. }, At::Value(node)) if node.address() == address)
    }

    fn word<T: FromStr>(&self, wanted: &str) -> Result<T, ReadError> {
        self.text().parse().map_err(|_| self.misfit(wanted))
    }

    /// The shell prints an integer beyond 64 bits in quotes, and takes its own output.
    fn wide<T: FromStr>(&self, wanted: &str) -> Result<T, ReadError> {
        let digits = self.string().unwrap_or(self.text());
        digits.parse().map_err(|_| self.misfit(wanted))
    }

    fn float<T: FromStr + Copy + Into<f64>>(&self, wanted: &str) -> Result<T, ReadError> {
        let float: T = self.word(wanted)?;
        match f64::is_finite(float.into()) {
            true => Ok(float),
            false => Err(self.misfit(wanted)),
        }
    }

    fn misfit(&self, wanted: &str) -> ReadError {
        ReadError::custom(format_args!(
            "expected `{wanted}`, and found {:.MAX_EXCERPT$}",
            self.text()
        ))
    }
}

/// Rejects a spoiled value that serde does not buffer, so that a trial learns the name of its type.
fn spoiled(rust_name: &str) -> ReadError {
    ReadError::invalid_type(Unexpected::NewtypeStruct, &rust_name)
}

macro_rules! words {
    ($($read:ident -> $value:ty = $parse:ident, $ty:ident;)+) => {$(
        fn $read(&mut self, rust_name: &'static str) -> Result<$value, ReadError> {
            self.log_scalar(Type::$ty);
            self.$parse(rust_name)
        }
    )+};
}

impl<'de> Source<'de> for Walk<'de> {
    words! {
        read_bool -> bool = word, Bool;
        read_i8 -> i8 = word, I8;
        read_i16 -> i16 = word, I16;
        read_i32 -> i32 = word, I32;
        read_i64 -> i64 = word, I64;
        read_i128 -> i128 = wide, I128;
        read_u8 -> u8 = word, U8;
        read_u16 -> u16 = word, U16;
        read_u32 -> u32 = word, U32;
        read_u64 -> u64 = word, U64;
        read_u128 -> u128 = wide, U128;
        read_f32 -> f32 = float, F32;
        read_f64 -> f64 = float, F64;
    }

    fn read_char(&mut self, rust_name: &'static str) -> Result<char, ReadError> {
        self.log_scalar(Type::Char);
        self.read_str(rust_name)?
            .parse()
            .map_err(|_| self.misfit(rust_name))
    }

    fn read_str(&mut self, rust_name: &'static str) -> Result<&'de str, ReadError> {
        self.log_scalar(Type::Str);
        if self.is_spoiled() {
            return Err(spoiled(rust_name));
        }
        self.string().ok_or_else(|| self.misfit(rust_name))
    }

    fn read_bytes(&mut self, rust_name: &'static str) -> Result<&'de [u8], ReadError> {
        // Bytes may be an array or a string.
        self.log(|| Event::Request(Request::Any));
        let Some(Content::Array(items, kept)) = self.content() else {
            return self.read_str(rust_name).map(str::as_bytes);
        };
        let bytes: Result<Box<[u8]>, _> =
            items.iter().map(|item| item.text.parse::<u8>()).collect();
        let bytes = bytes.map_err(|_| self.misfit(rust_name))?;
        Ok(&kept.get_or_init(|| bytes)[..])
    }

    fn read_empty(&mut self, empty: Empty, rust_name: &'static str) -> Result<(), ReadError> {
        match empty {
            Empty::Unit | Empty::Struct(_) => self.log_scalar(Type::Unit),
            Empty::Ignored | Empty::Any => self.log(|| Event::Request(Request::Any)),
        }
        match matches!(empty, Empty::Ignored) || self.is_null() {
            true => Ok(()),
            false => Err(self.misfit(rust_name)),
        }
    }

    fn is_human_readable(&self) -> bool {
        true
    }

    fn form(&self) -> Form {
        self.log(|| Event::Request(Request::Any));
        let text = self.text();
        match self.content() {
            _ if self.is_spoiled() => Form::Verbatim(LAYER),
            None | Some(Content::String(_)) => Form::Str,
            Some(Content::Array(..)) => Form::Seq,
            Some(Content::Object(_)) => Form::Map,
            _ if self.is_null() => Form::Empty,
            _ if text.parse::<bool>().is_ok() => Form::Bool,
            _ if text.parse::<u64>().is_ok() => Form::U64,
            // Only a float has a negative zero.
            _ if text.parse::<i64>().is_ok_and(|number| number != 0) => Form::I64,
            _ if tree::keeps_digits() && tree::float(text).is_none() => Form::Verbatim(RAW_NUMBER),
            _ => Form::F64,
        }
    }

    fn end_leaf(&mut self, _: bool) {}

    fn begin(&mut self, container: &Container, ty: &RustType) -> Result<Layout, ReadError> {
        use Container::{Enum, Map, Newtype, Struct, StructVariant};
        self.log(|| Event::Request(Request::Container(*container, ty.name)));
        if self.open.len() == MAX_OPEN {
            return Err(ReadError::custom(tree::too_deep()));
        }
        if self.is_spoiled() {
            match (*container, &mut self.mode) {
                (Newtype(LAYER), Mode::Spoiling { layers, .. }) => *layers -= 1,
                _ => return Err(spoiled(ty.name)),
            }
        }
        let unread = match (*container, self.content()) {
            (Container::Option, _) if self.is_null() => return Ok(Layout::Absent),
            (Newtype(name @ (WRAPPED | RAW_VALUE | RAW_NUMBER)), Some(_)) => Unread::Verbatim {
                name,
                text: self.text(),
            },
            (Container::Option | Newtype(_) | Enum(..), _) => Unread::None,
            (Map | Struct(..) | StructVariant(_), Some(Content::Object(entries))) => {
                Unread::Entries(entries.iter())
            }
            (Map, _) => return Err(self.misfit(ty.name)),
            (_, Some(Content::Array(items, _))) => Unread::Items(items.iter()),
            _ => return Err(self.misfit(ty.name)),
        };
        let layout = match unread {
            Unread::None | Unread::Items(_) => Layout::InOrder,
            Unread::Entries(_) | Unread::Verbatim { .. } => Layout::ByName,
        };
        self.open.push(unread);
        Ok(layout)
    }

    fn end(&mut self, _: &Container, error: Option<&ReadError>) -> Result<(), ReadError> {
        let has_unread = self.next_value().is_some();
        self.open.pop();
        if has_unread && error.is_none() {
            let error = ReadError::custom("an array or an object has too many members");
            self.log_end(false, Some(&error));
            return Err(error);
        }
        self.log_end(false, error);
        Ok(())
    }

    fn begin_member(&mut self, member: Member, rust_name: &'static str) -> Result<bool, ReadError> {
        let next = match member {
            Member::Root | Member::Content if matches!(self.at, At::Nothing) => return Ok(false),
            Member::Root | Member::Content => {
                self.log(|| Event::Request(Request::Member(rust_name)));
                return Ok(true);
            }
            Member::Key => self.take_key()?.map(At::Key),
            Member::Value => {
                self.key_depth = None;
                self.next_value()
            }
        };
        self.at = next.unwrap_or(At::Nothing);
        if next.is_some() {
            self.log(|| Event::Request(Request::Member(rust_name)));
        }
        Ok(next.is_some())
    }

    fn end_member(&mut self, _: Member, error: Option<&ReadError>) -> Result<(), ReadError> {
        self.log_end(true, error);
        Ok(())
    }

    fn no_member(&self) -> ReadError {
        ReadError::custom("a variant or a key lacks its value")
    }

    fn size_hint(&self) -> Option<usize> {
        None
    }

    fn field(&mut self) -> Result<Option<&str>, ReadError> {
        let key = self.take_key()?;
        self.field = key.unwrap_or_default();
        Ok(key)
    }

    fn variant(&mut self) -> Result<Identifier<'_>, ReadError> {
        if let Some(Content::Object(entries)) = self.content()
            && let [(name, content)] = &entries[..]
        {
            self.at = At::Value(content);
            return Ok(Identifier::Name(name));
        }
        let name = self.read_str("enum")?;
        self.at = At::Nothing;
        Ok(Identifier::Name(name))
    }

    /// serde_json rejects such a tag, so only a sample may have one.
    fn tag_number(&self) -> Option<u64> {
        match self.at {
            At::Value(node) if is_sample() => node.text.parse().ok(),
            _ => None,
        }
    }

    fn identified(
        &mut self,
        member: Option<Mark>,
        rust_name: &'static str,
    ) -> Result<(), ReadError> {
        self.log(|| Event::Identified(member, rust_name));
        Ok(())
    }

    fn unit_variant(&mut self) -> Result<(), ReadError> {
        match self.at {
            At::Nothing => Ok(()),
            _ => self.read_empty(Empty::Unit, "null"),
        }
    }
}
