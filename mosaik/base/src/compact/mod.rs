//! A map, a set, a sort and an owner that compile to little machine code.
//!
//! The compiler copies about 150 functions of `BTreeMap` for each pair of key and value type, and 30 functions of
//! `slice::sort` for each comparison. The library has some 200 kinds of maps, and most of them hold a few entries.
//!
//! [`VecMap`] and [`VecSet`] are sorted vectors. They iterate, compare, print and serialize as the B-trees do. An insertion
//! or removal moves all later entries. So they suit tables of peers, members, groups and names. A table that grows with
//! the calls, messages, topics or keys of an application needs a B-tree.
//!
//! Gain in a release build, together with `rt::join_all` and the boxing in `rt::blocking`: the library has 13.7 MB of machine
//! code with them, and 16.3 MB without.

mod iter;
mod map;
mod opaque;
mod order;
mod set;
#[cfg(test)]
mod tests;

pub use map::VecMap;
pub use opaque::Opaque;
pub use order::Order;
pub use set::VecSet;
