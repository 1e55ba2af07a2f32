//! Records the input of a trace, so that each string or number in it can be replaced.

use std::{collections::HashMap, ops::Range};

use serde::Serialize;

use super::samples::{BYTES, Sample, TEXTS};
use crate::{
    schema::{
        given::{Given, Value},
        model::Type,
    },
    wire,
};

/// The integers that are tried besides those of an `i8` and a `u8`. A type may allocate that many items.
const LARGE: [i128; 5] = [256, 1000, 10_000, 65_535, 1_000_000];

/// The inputs that a type has accepted.
#[derive(Default)]
pub(in crate::schema) struct Tape {
    pub(in crate::schema) inputs: Vec<Input>,
    pub(in crate::schema) leaves: Vec<Leaf>,
    /// The values to try for each type of a leaf.
    candidates: HashMap<Type, Vec<Candidate>>,
    /// The position in `leaves` of each path.
    numbers: HashMap<Vec<usize>, usize>,
    current: Input,
}

/// One encoded value.
#[derive(Default)]
pub(in crate::schema) struct Input {
    pub(in crate::schema) bytes: Vec<u8>,
    /// The number and the range of each leaf that no earlier input has, in the order of the ranges.
    pub(in crate::schema) spans: Vec<Span>,
}

pub(in crate::schema) type Span = (usize, Range<usize>);

/// A string or a number at one place of a Rust type.
pub(in crate::schema) struct Leaf {
    ty: Type,
    /// The Rust type of the innermost member around the leaf.
    pub(in crate::schema) rust_name: &'static str,
    /// Identifies the struct, variant or tuple around the leaf.
    pub(in crate::schema) container: Vec<usize>,
    is_recorded: bool,
}

pub(in crate::schema) struct Candidate {
    /// The value as a Rust literal, which identifies it in a file of schemas.
    pub(in crate::schema) literal: String,
    pub(in crate::schema) bytes: Vec<u8>,
}

impl Tape {
    /// The values to try for a leaf. There is at least one.
    pub(in crate::schema) fn candidates(&self, leaf: usize) -> &[Candidate] {
        &self.candidates[&self.leaves[leaf].ty]
    }

    pub(super) fn put<P: Serialize>(&mut self, part: &P) {
        self.current.bytes.extend(encode(part));
    }

    /// Marks the next part as a leaf, and returns the leaf's number. `path` leads outwards to a named type.
    pub(super) fn begin_leaf<S: Sample>(
        &mut self,
        path: Vec<usize>,
        ty: &Type,
        rust_name: &'static str,
        sample: S,
    ) -> Option<usize> {
        if !self.candidates.contains_key(ty) {
            let encoded = |value| S::from_given(value).map(|sample| encode(&sample));
            self.candidates.insert(ty.clone(), candidates(encoded));
        }
        let has_candidates = !self.candidates[ty].is_empty();
        has_candidates.then(|| self.mark(path, ty, rust_name, encode(&sample).len()))
    }

    fn mark(&mut self, path: Vec<usize>, ty: &Type, rust_name: &'static str, len: usize) -> usize {
        let number = *self.numbers.entry(path).or_insert_with_key(|path| {
            self.leaves.push(Leaf {
                ty: ty.clone(),
                rust_name,
                container: path[1..].to_vec(),
                is_recorded: false,
            });
            self.leaves.len() - 1
        });
        let start = self.current.bytes.len();
        self.current.spans.push((number, start..start + len));
        number
    }

    pub(super) fn end_round(&mut self, is_accepted: bool) {
        let mut input = std::mem::take(&mut self.current);
        if is_accepted {
            input.spans.retain(|(number, _)| {
                !std::mem::replace(&mut self.leaves[*number].is_recorded, true)
            });
            self.inputs.push(input);
        }
    }
}

/// The values that `encoded` takes, among the usual values and the program's samples.
fn candidates(encoded: fn(Value) -> Option<Vec<u8>>) -> Vec<Candidate> {
    let integers = (0..=255).chain((-128..0).rev()).chain(LARGE);
    let mut values: Vec<_> = integers.map(Value::Integer).collect();
    values.extend((' '..='~').map(Value::Char));
    values.extend(TEXTS.pairs.iter().map(|pair| Value::Text(pair[0])));
    values.extend(TEXTS.odd.iter().copied().map(Value::Text));
    values.extend(BYTES.pairs.iter().map(|pair| Value::Bytes(pair[0])));
    values.extend(Given::default().values());
    let candidate = |value| {
        let bytes = encoded(value)?;
        let literal = match value {
            Value::Text(text) => format!("\"{}\"", text.escape_default()),
            Value::Bytes(bytes) => format!("b\"{}\"", bytes.escape_ascii()),
            Value::Char(letter) => format!("'{}'", letter.escape_default()),
            Value::Integer(number) => number.to_string(),
            Value::Float(bits) => f64::from_bits(bits).to_string(),
        };
        Some(Candidate { literal, bytes })
    };
    values.into_iter().filter_map(candidate).collect()
}

fn encode<P: Serialize>(part: &P) -> Vec<u8> {
    wire::encode(part).expect("parts are of types that postcard has")
}
