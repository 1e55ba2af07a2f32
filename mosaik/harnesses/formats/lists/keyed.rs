//! The pinned formats of keyed groups: the directory, and what its hosts store and answer.

use mosaik_base::fuzz::formats::{fingerprint, pin_layouts, pin_types};

use super::{
    access::{Answer, Request},
    machine::{Found, Listed},
    proto::{
        directory::{Change, Directory, Outcome},
        duty::Record,
        notes::Deletion,
    },
};
use crate::fuzz::formats::signatures;

pin_types! {
    "keyed/directory": Directory,
    "keyed/change": Change,
    "keyed/result of a change": Outcome,
    "keyed/found key": Found,
    "keyed/list of keys": Listed,
    "keyed/question to a host": crate::outbox::HostRequest<Request>,
    "keyed/answer of a host": Answer,
    "keyed/record of a host": (String, Record),
    "keyed/note of a deletion": Deletion,
}

pin_layouts! {
    "keyed/fingerprint of the directory": fingerprint::<Directory>,
    "keyed/signatures of the methods": || signatures::<Directory>(&["change", "find", "list"]),
}
