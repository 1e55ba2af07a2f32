//! Describes the difference between two schemas.

use std::collections::{HashSet, VecDeque};

use super::{
    Type,
    model::{Body, Field, OR, Ref, Table, Variant},
    render::expression,
};

/// The maximum number of type pairs to compare. A peer's schema can cause quadratically many.
const MAX_PAIRS: usize = 16 * 1024;

/// The use of the values whose schemas are compared.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Values are sent in both directions.
    Exchange,
    /// Values are written with `there` and read with `here`, which may append enum variants.
    Reading,
}

/// Describes a written field that the reader lacks, beside a field of the reader that isn't written.
///
/// A rename looks like that, and would silently turn each value into the reader's default. `attribute` is the attribute of
/// serde that keeps the values.
pub(super) fn replaced(owner: &str, written: &str, read: &str, attribute: &str) -> String {
    format!(
        "`{owner}.{written}` is written, but `{owner}.{read}` is read in its place; if that is a rename, give the field its \
         earlier name in `#[serde({attribute} = \"…\")]`, and otherwise remove and add fields in separate deployments"
    )
}

/// The difference that is nearest to the root.
pub(super) fn difference(here: &Table, there: &Table, purpose: Purpose) -> Option<String> {
    let mut walk = Walk {
        purpose,
        seen: HashSet::new(),
        queue: VecDeque::new(),
    };
    let root = Pair {
        here: Table::ROOT,
        there: Table::ROOT,
    };
    walk.enqueue("the message", root, root);
    while let Some(step) = walk.queue.pop_front() {
        if let Some(sentence) = compare(here, there, &step, &mut walk) {
            return Some(sentence);
        }
        if walk.seen.len() > MAX_PAIRS {
            return Some("they are too large to say where they differ".into());
        }
    }
    None
}

/// The types at the same position in the two schemas.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Pair {
    here: Ref,
    there: Ref,
}

/// A pair to compare.
struct Step {
    /// The field, item or variant that contains the pair.
    label: String,
    /// The pair that the label names, of which `pair` is a part.
    whole: Pair,
    pair: Pair,
}

struct Walk {
    purpose: Purpose,
    seen: HashSet<Pair>,
    queue: VecDeque<Step>,
}

impl Walk {
    fn enqueue(&mut self, label: &str, whole: Pair, pair: Pair) {
        if self.seen.insert(pair) {
            self.queue.push_back(Step {
                label: label.into(),
                whole,
                pair,
            });
        }
    }

    fn member(&mut self, label: &str, here: Ref, there: Ref) {
        let pair = Pair { here, there };
        self.enqueue(label, pair, pair);
    }

    fn part(&mut self, step: &Step, here: Ref, there: Ref) {
        self.enqueue(&step.label, step.whole, Pair { here, there });
    }
}

fn compare(here: &Table, there: &Table, step: &Step, walk: &mut Walk) -> Option<String> {
    let a = here.get(step.pair.here);
    let b = there.get(step.pair.there);
    match (a, b) {
        (Type::Option(x), Type::Option(y)) | (Type::Seq(x), Type::Seq(y)) => {
            walk.part(step, *x, *y);
        }
        (Type::Map { key: k, value: v }, Type::Map { key: l, value: w }) => {
            walk.part(step, *k, *l);
            walk.part(step, *v, *w);
        }
        (Type::Tuple(x), Type::Tuple(y)) if x.len() == y.len() => {
            x.iter().zip(y).for_each(|(x, y)| walk.part(step, *x, *y));
        }
        (Type::Array { item: x, len: n }, Type::Array { item: y, len: m }) if n == m => {
            walk.part(step, *x, *y);
        }
        (
            Type::Struct { name, body: x },
            Type::Struct {
                name: same,
                body: y,
            },
        ) if name == same => {
            return bodies(name, x, y, walk);
        }
        (
            Type::Enum { name, variants: x },
            Type::Enum {
                name: same,
                variants: y,
            },
        ) if name == same => return enums(name, x, y, walk),
        (a, b) if a == b => {}
        _ => {
            let mine = expression(here, step.whole.here);
            let theirs = expression(there, step.whole.there);
            return Some(if mine == theirs {
                // The types share a name but differ in kind, or the differing text was truncated.
                format!("{} is a different `{mine}` here and there", step.label)
            } else {
                format!("{} is {mine} here and {theirs} there", step.label)
            });
        }
    }
    None
}

fn bodies(owner: &str, here: &Body, there: &Body, walk: &mut Walk) -> Option<String> {
    match (here, there) {
        (Body::Unit, Body::Unit) => None,
        (Body::NewType(x), Body::NewType(y)) => {
            walk.member(&format!("field `{owner}.0`"), *x, *y);
            None
        }
        (Body::Tuple(x), Body::Tuple(y)) if x.len() == y.len() => {
            for (n, (x, y)) in x.iter().zip(y).enumerate() {
                walk.member(&format!("field `{owner}.{n}`"), *x, *y);
            }
            None
        }
        (Body::Struct(x), Body::Struct(y)) => fields(owner, x, y, walk),
        _ => {
            let mine = kind(here);
            let theirs = kind(there);
            Some(format!("`{owner}` has {mine} here and {theirs} there"))
        }
    }
}

fn kind(body: &Body) -> String {
    match body {
        Body::Unit => "no fields".into(),
        Body::NewType(_) => "one field without a name".into(),
        Body::Tuple(items) => format!("{} fields without names", items.len()),
        Body::Struct(_) => "fields with names".into(),
    }
}

fn fields(owner: &str, here: &[Field], there: &[Field], walk: &mut Walk) -> Option<String> {
    let names = [field_names(here), field_names(there)];
    if let Some(sentence) = listing(owner, "field", &names[0], &names[1]) {
        return Some(sentence);
    }
    for (x, y) in here.iter().zip(there) {
        walk.member(&format!("field `{owner}.{}`", x.name), x.ty, y.ty);
    }
    None
}

fn enums(owner: &str, here: &[Variant], there: &[Variant], walk: &mut Walk) -> Option<String> {
    let here = match walk.purpose {
        Purpose::Exchange => here,
        Purpose::Reading => &here[..here.len().min(there.len())],
    };
    let names = [variant_names(here), variant_names(there)];
    if let Some(sentence) = listing(owner, "variant", &names[0], &names[1]) {
        return Some(sentence);
    }
    here.iter()
        .zip(there)
        .find_map(|(x, y)| bodies(&format!("{owner}::{}", x.name), &x.body, &y.body, walk))
}

fn field_names(fields: &[Field]) -> Vec<&str> {
    fields.iter().map(|field| field.name.as_str()).collect()
}

fn variant_names(variants: &[Variant]) -> Vec<&str> {
    variants
        .iter()
        .map(|variant| variant.name.as_str())
        .collect()
}

/// Describes how two member lists differ in content or order. Members match if they share any name.
fn listing(owner: &str, what: &str, here: &[&str], there: &[&str]) -> Option<String> {
    let mine = names(here);
    let theirs = names(there);
    let lacks = |known: &HashSet<&str>, member: &str| known.is_disjoint(&names(&[member]));
    if let Some(name) = here.iter().find(|name| lacks(&theirs, name)) {
        return Some(format!("`{owner}` has {what} `{name}` only here"));
    }
    if let Some(name) = there.iter().find(|name| lacks(&mine, name)) {
        return Some(format!("`{owner}` has {what} `{name}` only there"));
    }
    let mut pairs = here.iter().zip(there).enumerate();
    if let Some((n, (x, y))) = pairs.find(|(_, (x, y))| lacks(&names(&[**x]), y)) {
        let n = n + 1;
        return Some(format!(
            "{what} {n} of `{owner}` is `{x}` here and `{y}` there"
        ));
    }
    // Two members of `there` may be aliases of one member of `here`.
    let here = here.len();
    let there = there.len();
    (here != there).then(|| format!("`{owner}` has {here} {what}s here and {there} there"))
}

/// Returns all names of `members`, including aliases.
fn names<'a>(members: &[&'a str]) -> HashSet<&'a str> {
    let names = members.iter().flat_map(|member| member.split(OR));
    names.collect()
}
