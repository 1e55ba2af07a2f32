//! The group protos, compiled separately with optimizations so that model searches run ten times
//! faster. Optimizing the whole library would take longer than the searches.

#![allow(dead_code, unreachable_pub, unexpected_cfgs, unused_imports)]

#[path = "../../../mosaik/src/compact/mod.rs"]
pub(crate) mod compact;
#[path = "../../../mosaik/src/error_text.rs"]
pub(crate) mod error_text;
#[path = "../../../mosaik/src/id/mod.rs"]
pub mod id;
#[path = "../../../mosaik/src/groups/proto/mod.rs"]
pub(crate) mod proto;
#[path = "../../../mosaik/src/wire/mod.rs"]
pub(crate) mod wire;

pub(crate) mod groups {
    pub(crate) use super::proto;
}
