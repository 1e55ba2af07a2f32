//! The functions in a topic's options: predicates on peers, and the key of a message.

use std::{any::Any, fmt, sync::Arc};

use mosaik_base::rt;

use crate::discovery::Entry;

type Predicate = dyn Fn(&Entry) -> bool + Send + Sync;

/// Predicates that a peer must meet. Functions cannot be compared, so equality compares their number.
#[derive(Clone)]
pub struct Predicates(Vec<Arc<Predicate>>);

impl Predicates {
    pub const NONE: Self = Self(Vec::new());

    pub fn add(&mut self, predicate: Arc<Predicate>) {
        self.0.push(predicate);
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// A predicate that panics does not hold.
    pub fn hold(&self, peer: &Entry) -> bool {
        rt::caught(|| self.0.iter().all(|holds| holds(peer))).unwrap_or(false)
    }
}

impl PartialEq for Predicates {
    fn eq(&self, other: &Self) -> bool {
        self.0.len() == other.0.len()
    }
}

impl Eq for Predicates {}

impl fmt::Debug for Predicates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} predicate(s)", self.0.len())
    }
}

type WriteKey = dyn Fn(&dyn Any, &mut dyn fmt::Write) -> fmt::Result + Send + Sync;

/// Writes the key of a message as text. All values are equal.
#[derive(Clone)]
pub struct KeyOf {
    write: Arc<WriteKey>,
    /// The name of the field with `#[key]`. Empty for a builder's function.
    pub field: &'static str,
}

impl KeyOf {
    pub fn new<T: 'static, K: fmt::Display + ?Sized + 'static>(key: fn(&T) -> &K) -> Self {
        Self {
            write: Arc::new(move |message, out| {
                write!(out, "{}", key(message.downcast_ref().ok_or(fmt::Error)?))
            }),
            field: "",
        }
    }

    pub fn write(&self, message: &dyn Any, out: &mut dyn fmt::Write) -> fmt::Result {
        (self.write)(message, out)
    }
}

impl PartialEq for KeyOf {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for KeyOf {}

impl fmt::Debug for KeyOf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyOf")
    }
}
