//! The requests of a type that is being deserialized, as a trait without generic methods.

use std::{
    hash::{Hash, Hasher},
    mem,
};

use super::error::ReadError;

/// All names that a type announces for its members, in the order of the members.
pub(crate) type Names = &'static [&'static str];

macro_rules! leaves {
    ($($read:ident -> $ty:ty;)+) => {$(
        fn $read(&mut self, rust_name: &'static str) -> Result<$ty, ReadError>;
    )+};
}

/// Supplies one value, part by part. Each `rust_name` names the type that asks.
///
/// Each part that has begun also ends, even if the type fails. An error from the end replaces the
/// type's own result.
pub trait Source<'de> {
    leaves! {
        read_bool -> bool;
        read_i8 -> i8;
        read_i16 -> i16;
        read_i32 -> i32;
        read_i64 -> i64;
        read_i128 -> i128;
        read_u8 -> u8;
        read_u16 -> u16;
        read_u32 -> u32;
        read_u64 -> u64;
        read_u128 -> u128;
        read_f32 -> f32;
        read_f64 -> f64;
        read_char -> char;
        read_str -> &'de str;
        read_bytes -> &'de [u8];
    }

    fn read_empty(&mut self, empty: Empty, rust_name: &'static str) -> Result<(), ReadError>;

    #[inline]
    fn is_human_readable(&self) -> bool {
        false
    }

    /// The kind of the current value, for a type that takes any kind.
    #[inline]
    fn form(&self) -> Form {
        Form::Empty
    }

    /// Reports whether the type has accepted the result of the last `read_*` call.
    fn end_leaf(&mut self, is_accepted: bool);

    /// Reports the variant that a type without a destructor has made of the last string.
    #[inline]
    fn parsed(&mut self, _variant: Mark, _rust_name: &'static str) {}

    fn begin(&mut self, container: &Container, ty: &RustType) -> Result<Layout, ReadError>;

    fn end(&mut self, container: &Container, error: Option<&ReadError>) -> Result<(), ReadError>;

    /// Begins the next member of the innermost container. Returns false if no member is left.
    fn begin_member(&mut self, member: Member, rust_name: &'static str) -> Result<bool, ReadError>;

    fn end_member(&mut self, member: Member, error: Option<&ReadError>) -> Result<(), ReadError>;

    /// The error for a type that insists on a member after the last member.
    fn no_member(&self) -> ReadError;

    /// The number of items or entries that are left, if a type may allocate for them.
    fn size_hint(&self) -> Option<usize>;

    /// The name of the next field of a struct with [`Layout::ByName`].
    fn field(&mut self) -> Result<Option<&str>, ReadError>;

    fn variant(&mut self) -> Result<Identifier<'_>, ReadError>;

    /// The number of a variant, if the current value is a tag that gives it in place of the name.
    fn tag_number(&self) -> Option<u64> {
        None
    }

    /// Reports the member that the type has made of the last field or variant, unless the type has failed.
    /// `rust_name` is the type of that member.
    fn identified(
        &mut self,
        member: Option<Mark>,
        rust_name: &'static str,
    ) -> Result<(), ReadError>;

    fn unit_variant(&mut self) -> Result<(), ReadError>;
}

/// The kinds of values in a self-describing format.
#[derive(Clone, Copy)]
pub enum Form {
    /// A unit, or a value that does not describe itself.
    Empty,
    Bool,
    U64,
    I64,
    F64,
    Str,
    Seq,
    Map,
    /// The text of the value, for the newtype of this name.
    Verbatim(&'static str),
}

/// A request that gets a unit value, or an error.
#[derive(Clone, Copy)]
pub enum Empty {
    Unit,
    Struct(&'static str),
    /// The type discards the value.
    Ignored,
    /// The type expects a self-describing format.
    Any,
}

/// A value that holds other values, with its serde name and its members.
#[derive(Clone, Copy)]
pub enum Container {
    Option,
    Newtype(&'static str),
    Seq,
    Map,
    Tuple(usize),
    TupleStruct(&'static str, usize),
    Struct(&'static str, Names),
    Enum(&'static str, Names),
    TupleVariant(usize),
    StructVariant(Names),
}

/// The form in which a source supplies a container.
#[derive(Clone, Copy)]
pub enum Layout {
    InOrder,
    /// Each field of the struct follows its name. A newtype is offered as a map.
    ByName,
    /// The option is `None`, and has no end.
    Absent,
}

/// The role of a value in its container.
#[derive(Clone, Copy)]
pub enum Member {
    /// The outermost value.
    Root,
    /// The key of a map's entry.
    Key,
    /// An item, a field, or the value of a map's entry.
    Value,
    /// The content of a newtype variant.
    Content,
}

/// The type that asks for a container.
pub struct RustType {
    /// The full Rust path.
    pub name: &'static str,
    /// The size in memory, in bytes.
    pub size: usize,
}

/// Selects a variant.
pub enum Identifier<'a> {
    Index(u32),
    Name(&'a str),
}

/// Identifies a field or a variant by its discriminant in the enum that serde derives.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Mark(u64);

impl Mark {
    /// If `M` is not an enum, all members get the same mark.
    pub(in crate::schema) fn of<M>(member: &M) -> Self {
        let mut mark = Self(0);
        mem::discriminant(member).hash(&mut mark);
        mark
    }

    /// Whether the mark of an `Option` stands for `None`.
    pub fn is_none(self) -> bool {
        self == Self::of(&None::<()>)
    }
}

/// A discriminant reveals its number only to a hasher.
impl Hasher for Mark {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
