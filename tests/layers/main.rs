//! The unit tests of `schema` and of the group protos, compiled without the rest of the library.
//!
//! These layers use no others, and their tests are large. So an edit on either side compiles less.

#![allow(dead_code, unreachable_pub, unexpected_cfgs, unused_imports)]

#[path = "../../mosaik/src/compact/mod.rs"]
pub(crate) mod compact;
#[path = "../../mosaik/src/id/mod.rs"]
pub mod id;
#[path = "../../mosaik/src/groups/proto/mod.rs"]
pub(crate) mod proto;
#[path = "../../mosaik/src/rt/panics.rs"]
pub(crate) mod rt;
#[path = "../../mosaik/src/schema/mod.rs"]
pub mod schema;
#[path = "../../mosaik/src/wire/mod.rs"]
pub(crate) mod wire;

pub(crate) mod groups {
    pub(crate) use super::proto;
}
