//! Harnesses for the messages and the marker of a deletion.

use mosaik_base::fuzz::round_trips;

use super::proto::{Answer, Request};
use crate::groups::layer::Erasure;

round_trips!("frames": Request, Answer);

round_trips!("records": Erasure);

#[cfg(test)]
mosaik_base::fuzz::formats::pin_types! {
    "insight/request of a deletion": Request,
    "insight/answer to a deletion": Answer,
    "insight/marker of a deletion": Erasure,
}
