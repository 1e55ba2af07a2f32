//! Records what a type does with each value of a text, for its outline and for the place of an error.

use std::cell::RefCell;

use super::{
    source::{Mode, is_buffer},
    strict::leniently,
    tree::{Content, Node},
};
use crate::{
    error_text::{ErrorText, error_text},
    rt,
    schema::{
        model::Type,
        reader::{Container, Mark, Source, Wanted},
    },
};

pub(super) type Log = RefCell<Vec<Entry>>;

pub(super) struct Entry {
    /// The address of the current value. A key has none.
    pub(super) address: Option<usize>,
    /// The number of open containers.
    pub(super) depth: usize,
    pub(super) event: Event,
}

pub(super) enum Event {
    Request(Request),
    /// The type has made this member of the name of a field or a variant. The text is the member's Rust type.
    Identified(Option<Mark>, &'static str),
    End {
        is_member: bool,
        outcome: Outcome,
    },
}

/// The kind of value that a type asks for. Each text is the Rust name of that type.
pub(super) enum Request {
    /// A field, an item or the content of a variant begins.
    Member(&'static str),
    Scalar(Type),
    Container(Container, &'static str),
    /// The type takes several kinds of values.
    Any,
}

/// Whether a type has accepted a value. An error may name a member that the type has asked for.
pub(super) type Outcome = Result<(), Option<Wanted>>;

/// Records how a type's `Deserialize` implementation has handled one value.
#[derive(Default)]
pub(super) struct Observed {
    /// The requests for the value, outermost first.
    pub(super) requests: Vec<Request>,
    /// The field or variant that holds the value.
    pub(super) mark: Option<Mark>,
    /// The Rust type as which the name of that field or variant was read.
    identifier: &'static str,
    pub(super) outcome: Option<Outcome>,
}

impl Observed {
    pub(super) fn is_reached(&self) -> bool {
        !self.requests.is_empty()
    }

    /// Whether serde has put the value aside, to read it later and out of sight.
    pub(super) fn is_buffered(&self) -> bool {
        matches!(self.requests.first(), Some(Request::Member(rust_name)) if is_buffer(rust_name))
    }

    /// Whether the name before the value went to the enum `__Field`, which only serde's derive macro declares.
    pub(super) fn is_in_derived_type(&self) -> bool {
        let name = self.identifier.rsplit("::").next();
        name.is_some_and(|name| name.starts_with("__Field"))
    }

    pub(super) fn is_accepted(&self) -> bool {
        matches!(self.outcome, Some(Ok(())))
    }

    pub(super) fn wanted(&self) -> Option<Wanted> {
        self.outcome?.err()?
    }
}

/// Lets a type read `text`, and reports on the value that starts at `offset`. The rest of the text may well fail.
pub(super) fn observe(text: &str, offset: usize, read: &dyn Fn(&mut dyn Source<'_>)) -> Observed {
    let mut observed = Observed::default();
    let Ok(root) = Node::parse(text) else {
        return observed;
    };
    let address = text.as_ptr().addr() + offset;
    // The depth at which the type has reached the value.
    let mut own_depth = None;
    for entry in record(&root, read) {
        match (entry.event, own_depth) {
            (Event::Identified(mark, identifier), None) => {
                observed.mark = mark;
                observed.identifier = identifier;
            }
            (Event::Request(request), _) if entry.address == Some(address) => {
                own_depth.get_or_insert(entry.depth);
                observed.requests.push(request);
            }
            (Event::End { .. }, Some(depth)) if entry.depth < depth => break,
            // The end of a member follows the end of its container, and a type may reject the value in between.
            (Event::End { is_member, outcome }, Some(depth)) if entry.depth == depth => {
                observed.outcome = Some(outcome);
                if is_member {
                    break;
                }
            }
            _ => {}
        }
    }
    observed
}

/// Reads a text again that the type has rejected with `error`, to put the path of the rejected value before the reason.
///
/// `rejection` reads a value, and returns the type's reason if that fails.
pub(super) fn locate(
    text: &str,
    error: ErrorText,
    rejection: &dyn Fn(&mut dyn Source<'_>) -> Option<ErrorText>,
) -> ErrorText {
    let Ok(root) = Node::parse(text) else {
        return error;
    };
    let reason = RefCell::new(None);
    let mut open = Vec::new();
    let mut failed = None;
    for entry in record(&root, &|source| *reason.borrow_mut() = rejection(source)) {
        match entry.event {
            Event::Request(Request::Member(_)) => {
                open.push(entry.address);
                // The type goes on, so it has got over any earlier error.
                failed = None;
            }
            Event::End {
                is_member: true,
                outcome,
            } => {
                let address = open.pop().flatten();
                failed = failed.or(address).filter(|_| outcome.is_err());
            }
            _ => {}
        }
    }
    let path = failed.map(|address| path_to(&root, address));
    match (path, reason.into_inner()) {
        (Some(path), Some(reason)) if !path.is_empty() => error_text!("`{path}`: {reason}"),
        _ => error,
    }
}

/// Nested leaves are not checked, because each of them would be read twice in turn.
fn record(root: &Node<'_>, read: &dyn Fn(&mut dyn Source<'_>)) -> Vec<Entry> {
    let log = Log::default();
    // After a panic, the log simply ends early.
    drop(leniently(|| {
        rt::caught(|| read(&mut *root.source_in(Mode::Logging(&log))))
    }));
    log.into_inner()
}

/// The path of a nested value, as in `legs[2].expires`.
fn path_to(root: &Node<'_>, address: usize) -> String {
    let holds =
        |node: &Node<'_>| (node.address()..node.address() + node.text.len()).contains(&address);
    let mut path = String::new();
    let mut node = root;
    loop {
        node = match &node.content {
            Content::Array(items, _) if let Some(index) = items.iter().position(holds) => {
                path += &format!("[{index}]");
                &items[index]
            }
            Content::Object(entries)
                if let Some((key, value)) = entries.iter().find(|(_, value)| holds(value)) =>
            {
                path += &format!(".{key:.100}");
                value
            }
            _ => return path.trim_start_matches('.').into(),
        };
    }
}
