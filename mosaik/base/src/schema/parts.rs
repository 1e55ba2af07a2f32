//! Looks into a schema whose type is not compiled into this program.

use super::{
    Kind, Lengths, Schema, Type,
    model::{Ref, Table},
};

impl Schema {
    /// The schema of a nested type. Each step selects an item of a tuple, or with 0 the item of a
    /// sequence or an option.
    #[doc(hidden)]
    pub fn part(&self, path: &[usize]) -> Option<Self> {
        let Kind::Traced(table) = &self.kind else {
            return None;
        };
        let lengths = self
            .lengths()
            .and_then(|lengths| part(lengths.table(), path));
        let mut schema = Self::of_kind(Kind::Traced(part(table, path)?));
        schema.style = self.style.as_ref().map(|style| style.part(path).into());
        Some(schema.with_lengths(lengths.and_then(Lengths::new)))
    }

    /// The schema of an item in a list of the form `(first, rest)`.
    #[doc(hidden)]
    pub fn list_item(&self, index: usize) -> Option<Self> {
        self.part(&[vec![1; index], vec![0]].concat())
    }

    /// The first `count` items of such a list, without aliases and lengths.
    #[doc(hidden)]
    pub fn list_prefix(&self, count: usize) -> Option<Self> {
        let Kind::Traced(table) = &self.kind else {
            return None;
        };
        let mut types: Vec<_> = table.iter().cloned().collect();
        let root = types.len() as Ref;
        let mut rest = Table::ROOT;
        // An item may share its type with a rest of the list, so the pairs are copied.
        for _ in 0..count {
            let Type::Tuple(pair) = table.get(rest) else {
                return None;
            };
            let next = types.len() as Ref + 1;
            types.push(Type::Tuple(vec![*pair.first()?, next]));
            rest = *pair.get(1)?;
        }
        types.push(Type::Unit);
        Some(Self::of_kind(Kind::Traced(Table::canonical(&types, root))))
    }

    /// The name of the struct or the enum.
    #[doc(hidden)]
    pub fn name(&self) -> Option<&str> {
        self.root()?.name()
    }

    /// Renders the type without the definitions of its structs and enums.
    #[doc(hidden)]
    pub fn expression(&self) -> String {
        match &self.kind {
            Kind::Traced(table) => super::render::expression(table, Table::ROOT),
            stated @ Kind::Stated { .. } => stated.to_string(),
        }
    }

    pub(super) fn root(&self) -> Option<&Type> {
        match &self.kind {
            Kind::Traced(table) => Some(table.get(Table::ROOT)),
            Kind::Stated { .. } => None,
        }
    }
}

fn part(table: &Table, path: &[usize]) -> Option<Table> {
    let step = |at: Ref, step: &usize| match table.get(at) {
        Type::Tuple(items) => items.get(*step).copied(),
        Type::Option(item) | Type::Seq(item) if *step == 0 => Some(*item),
        _ => None,
    };
    let root = path.iter().try_fold(Table::ROOT, step)?;
    let types: Vec<_> = table.iter().cloned().collect();
    Some(Table::canonical(&types, root))
}
