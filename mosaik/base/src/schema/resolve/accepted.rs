//! Records which sample values each string and number of a type accepts, and compares two such records.
//!
//! A new variant of an enum that is written as a number changes no schema, but an older program cannot read it. Only
//! files of schemas have these records, because each takes hundreds of trial reads.

use serde::{Deserialize, Serialize};

use super::{full::FullSchema, plan::Plan, probe::plan_by_position};
use crate::{
    compact::VecMap,
    error_text::ErrorText,
    rt,
    schema::{
        Kind, Readable, Schema,
        lengths::{leaf_number, pairs},
        model::Table,
        trace::{self, Input, Span, Tape},
    },
    wire,
};

/// A leaf that accepts other values in the next program. Each value is an example, as a Rust literal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueChange {
    /// `Type.field`, `Type::Variant`, or else the name of the leaf's own type.
    pub leaf: String,
    pub gained: Option<String>,
    pub lost: Option<String>,
    /// A value that the next program accepts, and that the deployed program has not tried.
    pub untried: Option<String>,
}

/// The record of one type. A later version may append fields.
#[derive(Serialize, Deserialize)]
struct Accepted {
    /// The schema, with a position in `leaves` in place of each leaf.
    table: Table,
    leaves: Vec<Values>,
}

/// Both lists are empty for a leaf that accepts all samples.
#[derive(Default, Serialize, Deserialize)]
struct Values {
    type_name: String,
    accepted: Vec<String>,
    refused: Vec<String>,
}

impl FullSchema {
    /// Records the accepted values, if this program has traced the schema.
    pub fn record_values(&mut self) {
        self.record_values_of(&self.schema.clone());
    }

    /// Like `record_values`, for a type that stands for this type.
    pub fn record_values_of(&mut self, schema: &Schema) {
        let Some(origin) = &schema.origin else {
            return;
        };
        let Kind::Traced(table) = &schema.kind else {
            return;
        };
        let ty = origin.readable;
        match Accepted::of(ty, table) {
            Ok(accepted) => {
                self.attach_values(
                    wire::encode(&accepted).expect("postcard can encode every table"),
                );
            }
            Err(reason) => {
                tracing::warn!(
                    type_name = ty.rust_name,
                    ?reason,
                    "the accepted values cannot be saved"
                );
            }
        }
    }

    /// Compares this deployed type with the `next` type. Without both records, finds only strings that become JSON.
    pub fn value_changes(&self, next: &Self) -> Result<Vec<ValueChange>, ErrorText> {
        let turned = self.schema.strings_turned_json(&next.schema).into_iter();
        let turned = turned.map(|leaf| ValueChange {
            leaf,
            gained: None,
            lost: Some("a string that is not JSON".into()),
            untried: None,
        });
        let Some(old) = self.values() else {
            return Ok(turned.collect());
        };
        let Some(new) = next.values() else {
            return Ok(turned.collect());
        };
        let damaged = |why| format!("the saved samples are damaged: {why}");
        let old = Accepted::decode(old).map_err(damaged)?;
        let new = Accepted::decode(new).map_err(damaged)?;
        let changes = pairs(&old.table, &new.table).filter_map(|(member, before, after)| {
            let before = old.leaves.get(leaf_number(before)?)?;
            before.change(new.leaves.get(leaf_number(after)?)?, member)
        });
        Ok(turned.chain(changes).collect())
    }
}

impl Accepted {
    fn of(ty: Readable, schema: &Table) -> Result<Self, ErrorText> {
        let (table, tape) = trace::record(ty).map_err(ErrorText::of)?;
        table.check()?;
        let trials = Trials {
            ty,
            plan: plan_by_position(schema),
            tape: &tape,
        };
        let mut leaves = Vec::new();
        leaves.resize_with(tape.leaves.len(), Values::default);
        for input in &tape.inputs {
            if !trials.accepts(input, &[], 0) {
                return Err("it refuses a sample that it has accepted before".into());
            }
            for span in trials.suspects(input) {
                leaves[span.0] = trials.values(input, &span);
            }
        }
        Ok(Self { table, leaves })
    }

    fn decode(bytes: &[u8]) -> Result<Self, ErrorText> {
        let (accepted, _) = wire::decode_first::<Self>(bytes).map_err(ErrorText::of)?;
        accepted.table.check()?;
        Ok(accepted)
    }
}

impl Values {
    fn change(&self, next: &Self, member: Option<String>) -> Option<ValueChange> {
        let gained = self.refused.iter().find(|value| next.accepts(value));
        let lost = next.refused.iter().find(|value| self.accepts(value));
        let is_untried = |value: &&String| !self.accepts(value) && !self.refused.contains(value);
        let untried = next.accepted.iter().find(is_untried);
        gained.or(lost).or(untried)?;
        let checked = if next.refused.is_empty() { self } else { next };
        // The variants of a `Result` do not tell one answer from another.
        let member = member.filter(|member| !member.starts_with("Result::"));
        Some(ValueChange {
            leaf: member.unwrap_or_else(|| checked.type_name.clone()),
            gained: gained.cloned(),
            lost: lost.cloned(),
            untried: untried.cloned(),
        })
    }

    fn accepts(&self, value: &str) -> bool {
        self.refused.is_empty() || self.accepted.iter().any(|accepted| accepted == value)
    }
}

/// Reads whole values with replaced leaves, so that a check in any type around a leaf counts.
struct Trials<'a> {
    ty: Readable,
    plan: Plan,
    tape: &'a Tape,
}

impl Trials<'_> {
    /// The leaves that may refuse a value. Most leaves accept everything, so they are first tried together.
    fn suspects(&self, input: &Input) -> Vec<Span> {
        if self.accept_all(input, &input.spans) {
            return Vec::new();
        }
        let mut alike = VecMap::<_, Vec<Span>>::new();
        for span in &input.spans {
            let leaf = &self.tape.leaves[span.0];
            alike
                .entry((&leaf.container, leaf.rust_name))
                .or_default()
                .push(span.clone());
        }
        let refusing = alike
            .into_values()
            .filter(|spans| !self.accept_all(input, spans));
        refusing.flatten().collect()
    }

    fn accept_all(&self, input: &Input, spans: &[Span]) -> bool {
        let counts = spans
            .iter()
            .map(|(leaf, _)| self.tape.candidates(*leaf).len());
        (0..counts.max().unwrap_or(0)).all(|index| self.accepts(input, spans, index))
    }

    fn values(&self, input: &Input, span: &Span) -> Values {
        let mut values = Values::default();
        for (index, candidate) in self.tape.candidates(span.0).iter().enumerate() {
            match self.accepts(input, std::slice::from_ref(span), index) {
                true => values.accepted.push(candidate.literal.clone()),
                false => values.refused.push(candidate.literal.clone()),
            }
        }
        if values.refused.is_empty() {
            return Values::default();
        }
        let path = self.tape.leaves[span.0].rust_name.trim_end_matches('>');
        values.type_name = path.rsplit([':', '<', ' ']).next().unwrap_or(path).into();
        values
    }

    /// Whether the type reads `input` if each of the `spans` holds its candidate with this index.
    fn accepts(&self, input: &Input, spans: &[Span], index: usize) -> bool {
        let mut bytes = Vec::new();
        let mut next = 0;
        for (leaf, range) in spans {
            let candidates = self.tape.candidates(*leaf);
            bytes.extend_from_slice(&input.bytes[next..range.start]);
            bytes.extend_from_slice(&candidates[index % candidates.len()].bytes);
            next = range.end;
        }
        bytes.extend_from_slice(&input.bytes[next..]);
        matches!(
            rt::caught(|| self.plan.decode_with(&bytes, self.ty.read)),
            Ok(Ok(()))
        )
    }
}

#[cfg(feature = "test-support")]
crate::fuzz::formats::pin_types!("schemas/accepted values": Accepted);
