//! Finds the JSON that one type may write, and another type cannot read.
//!
//! JSON tolerates many differences: fields may have any order, an unknown field is ignored, and a `u64` can be read as
//! a `u32` while it is small. Programs may rely on all of that. So a misfit is *certain* only if it spoils every
//! message, or if a renamed field would silently get its default, and only then do two nodes reject each other. Other
//! misfits, such as a new variant or a change inside an `Option`, are reported by `schema diff`, and by the health of a
//! consumer that meets such a message.

use std::collections::{BTreeSet, VecDeque};

use super::{
    model::{Outline, Owner},
    shapes::Replacement,
};
use crate::{
    error_text::ErrorText,
    schema::{
        difference::replaced,
        model::{Body, Field, Ref, Table, Type, Variant, is_named},
        render::expression,
        resolve::widens,
    },
};

/// The most members that one comparison matches. A peer's outline can cause quadratically many.
const MAX_WORK: usize = 1 << 20;

/// A kind of value that the writer may send, and that the reader rejects.
#[derive(Debug)]
pub struct Misfit {
    /// The place, as `Type.field` or `Type::Variant`.
    pub name: String,
    pub text: String,
    /// Whether the reader rejects every message, or would lose a value without an error.
    pub is_certain: bool,
    /// Whether the reader has one field in the place of another.
    is_replacement: bool,
}

impl Misfit {
    fn of_untraced(replacement: Replacement<'_>) -> Self {
        let Replacement {
            path,
            written,
            read,
        } = replacement;
        let text = replaced(path, written, read, "rename");
        Self {
            name: format!("{path}.{read}"),
            text: format!(
                "{text}; with `tag`, `untagged` or `flatten`, serde hides an alias from mosaik"
            ),
            is_certain: true,
            is_replacement: true,
        }
    }
}

impl Outline {
    /// Fails if `reader` can read none of the messages of this type, or seems to have renamed a field.
    pub fn check_reader(&self, reader: &Self) -> Result<(), ErrorText> {
        let mut misfits = self.misfits(reader).into_iter();
        match misfits.find(|misfit| misfit.is_certain) {
            Some(misfit) => Err(misfit.text.into()),
            None => Ok(()),
        }
    }

    /// Fails if `reader` seems to have renamed a field, so that it would get the field's default.
    pub fn check_renames(&self, reader: &Self) -> Result<(), ErrorText> {
        let mut misfits = self.misfits(reader).into_iter();
        match misfits.find(|misfit| misfit.is_certain && misfit.is_replacement) {
            Some(misfit) => Err(misfit.text.into()),
            None => Ok(()),
        }
    }

    /// Lists the places at which `reader` may reject a message of this type.
    pub fn misfits(&self, reader: &Self) -> Vec<Misfit> {
        let mut comparison = Comparison {
            writer: self,
            reader,
            seen: BTreeSet::new(),
            queue: VecDeque::new(),
            work: 0,
            misfits: Vec::new(),
        };
        comparison.enqueue("value", [Table::ROOT; 2], true);
        while let Some(pair) = comparison.queue.pop_front() {
            comparison.compare(&pair);
            if comparison.work > MAX_WORK {
                comparison.report("value", "is too large to compare", false);
                break;
            }
        }
        let untraced = self.shapes.replacements(&reader.shapes);
        comparison.misfits.extend(untraced.map(Misfit::of_untraced));
        comparison.misfits
    }
}

/// The writer's and the reader's type of one value.
struct Pair {
    name: String,
    refs: [Ref; 2],
    /// Whether every message has this value.
    is_certain: bool,
}

struct Comparison<'a> {
    writer: &'a Outline,
    reader: &'a Outline,
    seen: BTreeSet<([Ref; 2], bool)>,
    queue: VecDeque<Pair>,
    work: usize,
    misfits: Vec<Misfit>,
}

impl Comparison<'_> {
    fn compare(&mut self, pair: &Pair) {
        let name = &pair.name;
        let is_certain = pair.is_certain;
        let [written_at, read_at] = pair.refs;
        let written = self.writer.table.get(written_at);
        let read = self.reader.table.get(read_at);
        match (written, read) {
            _ if written.is_json() || read.is_json() => {}
            _ if let Some(inner) = written.newtype() => {
                self.enqueue(name, [inner, read_at], is_certain);
            }
            _ if let Some(inner) = read.newtype() => {
                self.enqueue(name, [written_at, inner], is_certain);
            }
            // The writer may always leave these empty.
            (Type::Option(from), Type::Option(to))
            | (Type::Seq(from) | Type::Array { item: from, .. }, Type::Seq(to))
            | (Type::Map { value: from, .. }, Type::Map { value: to, .. }) => {
                self.enqueue(name, [*from, *to], false);
            }
            (Type::Unit, Type::Option(_)) => {}
            (_, Type::Option(to)) => self.enqueue(name, [written_at, *to], is_certain),
            (Type::Option(from), _) => {
                self.report(name, "may be `null`, which the reader rejects", false);
                self.enqueue(name, [*from, read_at], false);
            }
            (Type::Array { item: from, len }, Type::Array { item: to, len: own }) if len == own => {
                self.enqueue(name, [*from, *to], is_certain);
            }
            (Type::Tuple(from), Type::Tuple(to)) => self.items(name, [from, to], is_certain),
            (Type::Struct { body: from, .. }, Type::Struct { name, body: to }) => {
                let owners = pair.refs.map(|at| (at, None));
                self.bodies(name, owners, [from, to], is_certain);
            }
            (Type::Enum { variants: from, .. }, Type::Enum { name, variants: to }) => {
                self.variants(name, pair.refs, [from, to]);
            }
            _ if is_lossless(written, read) => {}
            _ => {
                let from = expression(&self.writer.table, written_at);
                let to = expression(&self.reader.table, read_at);
                let shares_kind = kinds(written).iter().any(|kind| kinds(read).contains(kind));
                let what = format!("is written as {from}, and read as {to}");
                self.report(name, &what, is_certain && !shares_kind);
            }
        }
    }

    fn bodies(&mut self, name: &str, owners: [Owner; 2], bodies: [&Body; 2], is_certain: bool) {
        match bodies {
            [Body::Unit, Body::Unit] => {}
            [Body::NewType(from), Body::NewType(to)] => {
                self.enqueue(name, [*from, *to], is_certain);
            }
            [Body::Tuple(from), Body::Tuple(to)] => self.items(name, [from, to], is_certain),
            [Body::Struct(from), Body::Struct(to)] => {
                self.fields(name, owners, [from, to], is_certain);
            }
            _ => self.report(name, "is written with another kind of fields", false),
        }
    }

    fn items(&mut self, name: &str, [written, read]: [&[Ref]; 2], is_certain: bool) {
        // The last items of a tuple struct can have defaults.
        if written.len() != read.len() {
            return self.report(name, "is written with another number of items", false);
        }
        for (from, to) in written.iter().zip(read) {
            self.enqueue(name, [*from, *to], is_certain);
        }
    }

    fn fields(&mut self, owner: &str, owners: [Owner; 2], sides: [&[Field]; 2], is_certain: bool) {
        let [written, read] = sides;
        let writer = self.writer.members_of(owners[0]);
        let reader = self.reader.members_of(owners[1]);
        // `Serialize` may write other fields than `Deserialize` reads, which only a written sample rules out.
        // And no trace shows all that a hand-written visitor accepts.
        let is_traced = writer.written.is_some() && reader.is_derived;
        let is_certain = is_certain && is_traced;
        // A struct with `flatten` doesn't list its names, so the reader may take a field under an alias.
        let are_names_known = !writer.is_partial && !reader.is_partial;
        self.work += written.len() * read.len();

        let mut ignored = VecDeque::new();
        let mut is_written = vec![false; read.len()];
        for (index, field) in written.iter().enumerate() {
            let spellings = writer.spellings(&field.name);
            let is_always_sent = writer.required.contains(&index);
            match find(read.iter().map(|own| &own.name), &spellings) {
                Some((found, spelling)) => {
                    is_written[found] = true;
                    // If the reader requires the field, a message fails with it and without it.
                    let is_needed = is_always_sent || reader.required.contains(&found);
                    let name = format!("{owner}.{spelling}");
                    self.enqueue(&name, [field.ty, read[found].ty], is_certain && is_needed);
                }
                None if reader.rejects_unknown && !reader.is_partial => {
                    let name = format!("{owner}.{}", spellings[0]);
                    let what = "is written, and the reader denies unknown fields";
                    self.report(&name, what, is_certain && is_always_sent);
                }
                None => ignored.push_back(spellings[0]),
            }
        }

        for (index, field) in read.iter().enumerate() {
            let mut seen = writer.written.iter().flatten();
            if is_written[index] || seen.any(|name| is_named(&field.name, name)) {
                continue;
            }
            let name = format!("{owner}.{}", reader.spellings(&field.name)[0]);
            let is_option = matches!(self.reader.table.get(field.ty), Type::Option(_));
            if reader.required.contains(&index) {
                let what = "is not written, and the reader has no default for it";
                self.report(&name, what, is_certain && are_names_known);
            } else if reader.may_require_more && !is_option {
                self.report(&name, "is not written, and may lack a default", false);
            } else if let Some(old) = ignored.pop_front() {
                let new = reader.spellings(&field.name)[0];
                // An alias wouldn't help the older reader, because JSON has only the name that was written.
                let text = replaced(owner, old, new, "rename");
                self.work += text.len();
                self.misfits.push(Misfit {
                    name,
                    text,
                    is_certain: is_traced && are_names_known,
                    is_replacement: true,
                });
            }
        }
    }

    /// A writer may never use a variant, so nothing in an enum is certain.
    fn variants(&mut self, owner: &str, refs: [Ref; 2], [written, read]: [&[Variant]; 2]) {
        let writer = self.writer.members_of((refs[0], None));
        let reader = self.reader.members_of((refs[1], None));
        self.work += written.len() * read.len();
        for (index, variant) in written.iter().enumerate() {
            let spellings = writer.spellings(&variant.name);
            let name = format!("{owner}::{}", spellings[0]);
            match find(read.iter().map(|own| &own.name), &spellings) {
                Some((found, _)) => {
                    let owners = [(refs[0], Some(index)), (refs[1], Some(found))];
                    self.bodies(&name, owners, [&variant.body, &read[found].body], false);
                }
                // A variant with `other` takes only the variants without content.
                None if !reader.rejects_unknown && variant.body == Body::Unit => {}
                None => self.report(&name, "is unknown to the reader", false),
            }
        }
    }

    fn enqueue(&mut self, name: &str, refs: [Ref; 2], is_certain: bool) {
        self.work += 1;
        if self.seen.insert((refs, is_certain)) {
            self.queue.push_back(Pair {
                name: name.into(),
                refs,
                is_certain,
            });
        }
    }

    fn report(&mut self, name: &str, what: &str, is_certain: bool) {
        let text = format!("`{name}` {what}");
        self.work += text.len();
        self.misfits.push(Misfit {
            name: name.into(),
            text,
            is_certain,
            is_replacement: false,
        });
    }
}

/// Finds the reader's member that takes one of the `spellings`. Returns its index and that spelling.
fn find<'a, 's>(
    members: impl Iterator<Item = &'a String>,
    spellings: &[&'s str],
) -> Option<(usize, &'s str)> {
    members.enumerate().find_map(|(index, names)| {
        let spelling = spellings.iter().find(|name| is_named(names, name))?;
        Some((index, *spelling))
    })
}

/// Whether the scalar `read` takes each value of the scalar `written`.
fn is_lossless(written: &Type, read: &Type) -> bool {
    use Type::{Array, Char, F32, F64, I8, I16, I32, Str, U8, U16, U32};
    match (written, read) {
        (Char, Str) | (I8 | I16 | I32 | U8 | U16 | U32 | F32, F64) => true,
        // The references of two tables cannot be compared.
        (Array { .. }, _) => false,
        _ => written == read || widens(written, read),
    }
}

#[derive(PartialEq)]
enum Kind {
    Null,
    Bool,
    Number,
    String,
    Array,
    Object,
}

/// The kinds of JSON values that a type may accept.
fn kinds(ty: &Type) -> &'static [Kind] {
    match ty {
        Type::Unit => &[Kind::Null],
        Type::Bool => &[Kind::Bool],
        Type::I128 | Type::U128 => &[Kind::Number, Kind::String],
        Type::Char | Type::Str => &[Kind::String],
        Type::Seq(_) | Type::Tuple(_) | Type::Array { .. } => &[Kind::Array],
        Type::Map { .. } => &[Kind::Object],
        Type::Struct { .. } => &[Kind::Array, Kind::Object],
        Type::Enum { .. } => &[Kind::String, Kind::Object],
        _ => &[Kind::Number],
    }
}
