//! The lengths of values that accept only one length, such as a 20-byte address.
//!
//! A fingerprint sees every such value as `bytes` or `str`. So a second table lies beside the schema,
//! in which a unit struct with a name like `20 bytes` stands for the value.

use std::collections::{HashSet, VecDeque};

use super::{
    MAX_SCHEMA, SchemaError,
    model::{Body, OR, Ref, Table, Type},
};
use crate::wire;

/// The end of the name of a fixed length. No Rust name has a space.
const SUFFIX: &str = " bytes";

/// The maximum number of types and members to pair. A peer's table can cause quadratically many.
const MAX_WORK: usize = 1 << 22;

/// The length of the longest tuple that serde supports.
pub(super) const LONGEST_TUPLE: u32 = 16;

/// The start of the name of a numbered leaf.
const LEAF: &str = "leaf ";

/// The type that stands for a leaf in a table of accepted values.
pub(super) fn numbered(leaf: usize) -> Type {
    Type::Struct {
        name: format!("{LEAF}{leaf}"),
        body: Body::Unit,
    }
}

pub(super) fn leaf_number(ty: &Type) -> Option<usize> {
    ty.name()?.strip_prefix(LEAF)?.parse().ok()
}

/// The type that stands for a value of `len` bytes.
pub(super) fn fixed(len: usize) -> Type {
    Type::Struct {
        name: format!("{len}{SUFFIX}"),
        body: Body::Unit,
    }
}

fn length(ty: &Type) -> Option<&str> {
    ty.name().filter(|name| name.ends_with(SUFFIX))
}

/// The number of bytes, if the type stands for a value of a fixed length.
pub(super) fn fixed_len(ty: &Type) -> Option<usize> {
    length(ty)?.strip_suffix(SUFFIX)?.parse().ok()
}

/// The types of a schema, of which at least one has a fixed length.
#[derive(Clone, Debug)]
pub struct Lengths(Table);

impl Lengths {
    /// Returns `None` if no length is fixed, or if peers would not accept the table.
    pub(super) fn new(table: Table) -> Option<Self> {
        let is_useful = table.iter().any(|ty| length(ty).is_some());
        Self::decode(&is_useful.then(|| Self(table).encode())?).ok()
    }

    pub(super) fn table(&self) -> &Table {
        &self.0
    }

    pub fn encode(&self) -> Vec<u8> {
        wire::encode(&self.0).expect("postcard can encode every table")
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, SchemaError> {
        if bytes.len() > MAX_SCHEMA {
            return Err(SchemaError::TooLarge { len: bytes.len() });
        }
        let table: Table =
            wire::decode(bytes).map_err(|error| SchemaError::Malformed(error.to_string()))?;
        table
            .check()
            .map_err(|why| SchemaError::Malformed(why.into()))?;
        Ok(Self(table))
    }

    /// Describes the first value that has one fixed length here and another in `other`. Members are
    /// matched by name, and all other differences are ignored.
    pub fn difference(&self, other: &Self) -> Option<String> {
        let (label, here, there) = self.change(other)?;
        Some(format!("{label} is {here} here and {there} there"))
    }

    /// Returns the place and both lengths of the first difference.
    pub(super) fn change<'a>(&'a self, other: &'a Self) -> Option<(String, &'a str, &'a str)> {
        pairs(&self.0, &other.0).find_map(|(member, here, there)| {
            let here = length(here)?;
            let there = length(there).filter(|there| *there != here)?;
            let label = member.map_or_else(|| "the value".into(), |name| format!("`{name}`"));
            Some((label, here, there))
        })
    }
}

/// The types in the same places of two tables, outermost first, each pair with the innermost named member around it.
pub(super) fn pairs<'a>(
    ours: &'a Table,
    theirs: &'a Table,
) -> impl Iterator<Item = (Option<String>, &'a Type, &'a Type)> {
    let mut queue: VecDeque<Child> = VecDeque::from([(None, Table::ROOT, Table::ROOT)]);
    let mut seen = HashSet::new();
    let mut work = 0;
    let has_json = theirs.iter().any(Type::is_json);
    std::iter::from_fn(move || {
        if work >= MAX_WORK {
            return None;
        }
        let (label, here, there) = queue.pop_front()?;
        let our_type = ours.get(here);
        let their_type = theirs.get(there);
        for (member, here, there) in children((here, our_type), (there, their_type), &mut work) {
            let member = member.or_else(|| label.clone());
            // JSON fields share their types, such as `Option<Json<T>>`, and each needs its own label.
            let ty = theirs.get(there);
            let is_shared = has_json && (ty.is_json() || ty.name().is_none());
            let own_label = if is_shared { member.clone() } else { None };
            if seen.insert((here, there, own_label)) {
                queue.push_back((member, here, there));
            }
        }
        Some((label, our_type, their_type))
    })
}

/// Two types in the same place, and the path of their member if that has a name.
type Child = (Option<String>, Ref, Ref);

fn children((here, a): (Ref, &Type), (there, b): (Ref, &Type), work: &mut usize) -> Vec<Child> {
    *work += 1;
    match (a, b) {
        _ if a.newtype().or(b.newtype()).is_some() => {
            vec![(
                None,
                a.newtype().unwrap_or(here),
                b.newtype().unwrap_or(there),
            )]
        }
        (Type::Struct { name, body }, Type::Struct { body: other, .. }) => {
            fields(name, body, other, work)
        }
        (Type::Enum { name, variants }, Type::Enum { variants: all, .. }) => {
            *work += variants.len() * all.len();
            let matched = variants.iter().filter_map(|variant| {
                let other = all
                    .iter()
                    .find(|other| is_same(&variant.name, &other.name))?;
                let owner = format!("{name}::{}", variant.name);
                Some(fields(&owner, &variant.body, &other.body, work))
            });
            matched.flatten().collect()
        }
        _ => {
            let pairs = items(a).into_iter().zip(items(b));
            let pairs = pairs.inspect(|_| *work += 1);
            pairs.map(|(a, b)| (None, a, b)).collect()
        }
    }
}

fn fields(owner: &str, here: &Body, there: &Body, work: &mut usize) -> Vec<Child> {
    *work += here.types().count() * there.types().count();
    if let Body::Struct(here) = here
        && let Body::Struct(there) = there
    {
        let matched = here.iter().filter_map(|field| {
            let other = there
                .iter()
                .find(|other| is_same(&field.name, &other.name))?;
            Some((Some(format!("{owner}.{}", field.name)), field.ty, other.ty))
        });
        return matched.collect();
    }
    // Without names on both sides, only the position can pair two fields.
    let pairs = here.types().zip(there.types());
    pairs.map(|(a, b)| (Some(owner.into()), a, b)).collect()
}

/// The parts of a type without a name. An array stands for a tuple of equal types.
fn items(ty: &Type) -> Vec<Ref> {
    match ty {
        Type::Option(item) | Type::Seq(item) => vec![*item],
        Type::Map { key, value } => vec![*key, *value],
        Type::Tuple(items) => items.clone(),
        Type::Array { item, len } => vec![*item; LONGEST_TUPLE.min(*len) as usize],
        _ => Vec::new(),
    }
}

/// Whether two members share a name or an alias.
fn is_same(here: &str, there: &str) -> bool {
    here.split(OR)
        .any(|name| there.split(OR).any(|other| name == other))
}
