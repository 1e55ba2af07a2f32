//! The data model of a schema: a flat table of types that refer to each other by position.
//!
//! The table is flat so that a peer cannot cause deep recursion during decoding or comparison.

use std::collections::{HashMap, VecDeque};

use serde::{Deserialize, Serialize};

use super::{
    MAX_NAME,
    leaf::{PARSED, WRAPPED},
};
use crate::error_text::{ErrorText, error_text};

/// Position of a type in its table.
pub(super) type Ref = u32;

/// The separator between the names of a member with aliases.
pub(super) const OR: &str = " or ";

/// Ends the name of a written variant whose fields the reader cannot read.
pub(super) const CHANGED: &str = " (with other fields)";

/// The types that a message is made of, in the order of a breadth-first walk from the root.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Table {
    types: Vec<Type>,
}

/// One type of serde's data model, as postcard carries it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Type {
    Unit,
    Bool,
    I8,
    I16,
    I32,
    I64,
    I128,
    U8,
    U16,
    U32,
    U64,
    U128,
    F32,
    F64,
    Char,
    Str,
    Bytes,
    Option(Ref),
    Seq(Ref),
    Map {
        key: Ref,
        value: Ref,
    },
    Tuple(Vec<Ref>),
    Array {
        item: Ref,
        len: u32,
    },
    Struct {
        name: String,
        body: Body,
    },
    Enum {
        name: String,
        variants: Vec<Variant>,
    },
}

/// The fields of a struct or variant.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Body {
    Unit,
    NewType(Ref),
    Tuple(Vec<Ref>),
    Struct(Vec<Field>),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) ty: Ref,
}

/// A variant; its position is its discriminant.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Variant {
    pub(super) name: String,
    pub(super) body: Body,
}

impl Table {
    pub(super) const ROOT: Ref = 0;

    /// Takes types as they are, for a table that enters no fingerprint. The first is the root.
    pub(super) fn new(types: Vec<Type>) -> Self {
        Self { types }
    }

    /// Builds a table of the types reachable from `root`, deduplicated and in canonical order.
    pub(super) fn canonical(types: &[Type], root: Ref) -> Self {
        let (types, classes) = merged(types);
        let root = classes[root as usize];
        let mut position = vec![None; types.len()];
        let mut order = VecDeque::from([root]);
        let mut table = Vec::new();
        position[root as usize] = Some(Self::ROOT);
        let mut seen: Ref = 1;
        while let Some(at) = order.pop_front() {
            let mut ty = types[at as usize].clone();
            ty.for_each_ref(|child| {
                let old = *child as usize;
                *child = *position[old].get_or_insert_with(|| {
                    order.push_back(old as Ref);
                    seen += 1;
                    seen - 1
                });
            });
            table.push(ty);
        }
        Self { types: table }
    }

    /// The positions of all types.
    pub(super) fn refs(&self) -> std::ops::Range<Ref> {
        0..self.types.len() as Ref
    }

    /// Checks that every reference has a target and every name is safe to print.
    pub(super) fn check(&self) -> Result<(), ErrorText> {
        if self.types.is_empty() {
            return Err("it has no types".into());
        }
        for ty in &self.types {
            let mut dangling = false;
            ty.clone()
                .for_each_ref(|at| dangling |= *at as usize >= self.types.len());
            if dangling {
                return Err("it refers to a type that it does not have".into());
            }
            ty.names().into_iter().try_for_each(check_name)?;
        }
        Ok(())
    }

    /// Returns the type at `at`, a reference that [`check`](Self::check) has validated.
    pub(super) fn get(&self, at: Ref) -> &Type {
        &self.types[at as usize]
    }

    /// Renames a variant, so that no variant of a reader matches it.
    pub(super) fn mark_changed(&mut self, at: Ref, index: usize) {
        if let Type::Enum { variants, .. } = &mut self.types[at as usize] {
            let name = &mut variants[index].name;
            *name = name.replace(OR, "/") + CHANGED;
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Type> {
        self.types.iter()
    }
}

/// Merges structurally equal types into classes. Returns one type per class, whose references point
/// to classes, and the class of each input type.
///
/// Starts with one class and splits classes until their members agree in shape and in the classes
/// that they reference. This is automaton minimization (Moore, "Gedanken-experiments on sequential
/// machines", 1956), so recursive types merge too.
fn merged(types: &[Type]) -> (Vec<Type>, Vec<Ref>) {
    let mut classes: Vec<Ref> = vec![0; types.len()];
    loop {
        let mut split: HashMap<Type, Ref> = HashMap::new();
        let mut members = Vec::new();
        let of_type = |ty: &Type| {
            let shape = ty.with_classes(&classes);
            let next = members.len() as Ref;
            *split.entry(shape).or_insert_with_key(|shape| {
                members.push(shape.clone());
                next
            })
        };
        let refined: Vec<Ref> = types.iter().map(of_type).collect();
        if refined == classes {
            return (members, classes);
        }
        classes = refined;
    }
}

/// Whether `given` is a name of the member, or the list of all its names that a schema shows.
pub(super) fn is_named(names: &str, given: &str) -> bool {
    names == given || names.split(OR).any(|name| name == given)
}

/// Checks that `name` is short and has no control characters, which would garble a terminal.
pub(super) fn check_name(name: &str) -> Result<(), ErrorText> {
    if name.len() > MAX_NAME {
        return Err(error_text!("a name in it is longer than {MAX_NAME} bytes"));
    }
    if name.chars().any(char::is_control) {
        return Err(error_text!("its name {name:?} has control characters"));
    }
    Ok(())
}

impl Type {
    /// Returns a tuple, or a more compact array if there are many items of one type.
    pub(super) fn tuple(items: Vec<Ref>) -> Self {
        const LONGEST_TUPLE: usize = 4;
        match items.first() {
            Some(&item) if items.len() > LONGEST_TUPLE && items.iter().all(|at| *at == item) => {
                match u32::try_from(items.len()) {
                    Ok(len) => Self::Array { item, len },
                    Err(_) => Self::Tuple(items),
                }
            }
            _ => Self::Tuple(items),
        }
    }

    /// The JSON leaf that readers parse. `text` refers to the string type.
    pub(super) fn parsed_json(text: Ref) -> Self {
        Self::Struct {
            name: PARSED.into(),
            body: Body::NewType(text),
        }
    }

    /// The type that a newtype struct wraps.
    pub(super) fn newtype(&self) -> Option<Ref> {
        match self {
            Self::Struct {
                body: Body::NewType(inner),
                ..
            } => Some(*inner),
            _ => None,
        }
    }

    /// Whether this is an integer of 64 bits or more, which JavaScript would round.
    pub(super) fn is_wide(&self) -> bool {
        matches!(self, Self::I64 | Self::I128 | Self::U64 | Self::U128)
    }

    pub(super) fn is_integer(&self) -> bool {
        use Type::{I8, I16, I32, U8, U16, U32};
        self.is_wide() || matches!(self, I8 | I16 | I32 | U8 | U16 | U32)
    }

    /// Whether this is a JSON leaf. It is encoded as a newtype around a string.
    pub(super) fn is_json(&self) -> bool {
        matches!(self.name(), Some(PARSED | WRAPPED))
    }

    /// The name of a struct or an enum.
    pub(super) fn name(&self) -> Option<&str> {
        match self {
            Self::Struct { name, .. } | Self::Enum { name, .. } => Some(name),
            _ => None,
        }
    }

    fn names(&self) -> Vec<&str> {
        let mut names: Vec<_> = self.name().into_iter().collect();
        match self {
            Self::Struct { body, .. } => names.extend(body.names()),
            Self::Enum { variants, .. } => {
                for variant in variants {
                    names.push(&variant.name);
                    names.extend(variant.body.names());
                }
            }
            _ => {}
        }
        names
    }

    /// This type, with each reference replaced by the class of its target.
    fn with_classes(&self, classes: &[Ref]) -> Self {
        let mut ty = self.clone();
        ty.for_each_ref(|at| *at = classes[*at as usize]);
        match ty {
            Self::Tuple(items) => Self::tuple(items),
            ty => ty,
        }
    }

    pub(super) fn for_each_ref(&mut self, mut each: impl FnMut(&mut Ref)) {
        match self {
            Self::Option(item) | Self::Seq(item) | Self::Array { item, .. } => each(item),
            Self::Map { key, value } => {
                each(key);
                each(value);
            }
            Self::Tuple(items) => items.iter_mut().for_each(each),
            Self::Struct { body, .. } => body.for_each_ref(&mut each),
            Self::Enum { variants, .. } => {
                for variant in variants {
                    variant.body.for_each_ref(&mut each);
                }
            }
            _ => {}
        }
    }
}

impl Body {
    /// The types of the fields, in order.
    pub(super) fn types(&self) -> impl Iterator<Item = Ref> {
        let (unnamed, named): (&[Ref], &[Field]) = match self {
            Self::Unit => (&[], &[]),
            Self::NewType(item) => (std::slice::from_ref(item), &[]),
            Self::Tuple(items) => (items, &[]),
            Self::Struct(fields) => (&[], fields),
        };
        unnamed
            .iter()
            .copied()
            .chain(named.iter().map(|field| field.ty))
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        let fields = match self {
            Self::Struct(fields) => fields.as_slice(),
            _ => &[],
        };
        fields.iter().map(|field| field.name.as_str())
    }

    fn for_each_ref(&mut self, each: &mut impl FnMut(&mut Ref)) {
        match self {
            Self::Unit => {}
            Self::NewType(item) => each(item),
            Self::Tuple(items) => items.iter_mut().for_each(each),
            Self::Struct(fields) => fields.iter_mut().for_each(|field| each(&mut field.ty)),
        }
    }
}
