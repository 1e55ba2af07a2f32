//! Names the place in a postcard value at which a type has rejected that value.

use super::input::{Input, MAX_WALK_DEPTH};
use crate::schema::{
    json,
    model::{Body, Ref, Table, Type},
};

/// Returns a path such as `order.legs[2].expires`, which is empty for the value itself.
///
/// `failed` has the index of the failed member in each container, innermost first. If the value is the tuple of a
/// method's arguments, `arguments` has their names.
pub(super) fn path(
    table: &Table,
    bytes: &[u8],
    failed: Vec<usize>,
    arguments: &[String],
) -> String {
    let mut walk = Walk {
        table,
        input: Input::new(bytes),
        failed,
        path: String::new(),
        names: arguments,
    };
    let mut at = Table::ROOT;
    // A peer's newtypes may form a circle.
    for _ in 0..MAX_WALK_DEPTH {
        match walk.descend(at) {
            Some(inner) => at = inner,
            None => break,
        }
    }
    walk.path.trim_start_matches('.').into()
}

struct Walk<'a> {
    table: &'a Table,
    input: Input<'a>,
    failed: Vec<usize>,
    path: String,
    /// The names of the outermost items.
    names: &'a [String],
}

impl Walk<'_> {
    /// Moves from a value to the failed value inside it, if there is one.
    fn descend(&mut self, at: Ref) -> Option<Ref> {
        match self.table.get(at) {
            ty if ty.is_json() => None,
            Type::Option(item) => self.input.take::<bool>().ok()?.then_some(*item),
            Type::Seq(item) => {
                self.input.take::<usize>().ok()?;
                self.item(std::iter::repeat(*item))
            }
            Type::Array { item, .. } => self.item(std::iter::repeat(*item)),
            Type::Tuple(items) => self.item(items.iter().copied()),
            Type::Map { key, value } => self.entry(*key, *value),
            Type::Struct { body, .. } => self.body(body),
            Type::Enum { variants, .. } => {
                let variant = self.input.variant(variants).ok()?;
                // A write to a collection is such a variant, whose name would mean nothing to its sender.
                if at == Table::ROOT && !matches!(variant.body, Body::Struct(_)) {
                    let content = self.body(&variant.body);
                    self.path.clear();
                    return content;
                }
                self.push_name(&variant.name);
                self.body(&variant.body)
            }
            _ => None,
        }
    }

    fn body(&mut self, body: &Body) -> Option<Ref> {
        match body {
            Body::Unit => None,
            Body::NewType(item) => Some(*item),
            Body::Tuple(items) => self.item(items.iter().copied()),
            Body::Struct(fields) => {
                let (index, ty) = self.failed_member(body.types())?;
                self.push_name(&fields[index].name);
                Some(ty)
            }
        }
    }

    fn item(&mut self, types: impl Iterator<Item = Ref>) -> Option<Ref> {
        let (index, ty) = self.failed_member(types)?;
        match std::mem::take(&mut self.names).get(index) {
            Some(name) => self.push_name(name),
            None => self.path += &format!("[{index}]"),
        }
        Some(ty)
    }

    fn entry(&mut self, key: Ref, value: Ref) -> Option<Ref> {
        self.input.take::<usize>().ok()?;
        for _ in 0..self.failed.pop()? {
            self.input.skip(self.table, [key, value]).ok()?;
        }
        let start = self.input.rest();
        self.input.skip(self.table, [key]).ok()?;
        let bytes = &start[..start.len() - self.input.len()];
        let types: Vec<_> = self.table.iter().cloned().collect();
        let key = json::to_json(&Table::canonical(&types, key), None, None, bytes).ok()?;
        self.path += &format!(".{:.100}", key.as_str().trim_matches('"'));
        Some(value)
    }

    /// Skips the members before the failed one. Returns its index and its type.
    fn failed_member(&mut self, mut types: impl Iterator<Item = Ref>) -> Option<(usize, Ref)> {
        let index = self.failed.pop()?;
        self.input
            .skip(self.table, types.by_ref().take(index))
            .ok()?;
        Some((index, types.next()?))
    }

    fn push_name(&mut self, names: &str) {
        self.path.push('.');
        self.path += names;
    }
}
