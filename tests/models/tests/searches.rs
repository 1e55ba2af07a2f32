//! The group protos, compiled separately with optimizations so that model searches run ten times
//! faster. Optimizing the whole library would take longer than the searches.

#![allow(
    dead_code,
    missing_debug_implementations,
    missing_docs,
    unreachable_pub,
    unexpected_cfgs,
    unused_imports
)]

#[path = "../../../mosaik/groups/src/proto/mod.rs"]
pub(crate) mod proto;
