//! The macros work when the crate is renamed and `mosaik` refers to another crate.

#![allow(unreachable_pub)]

extern crate mosaik as renamed;
extern crate std as mosaik;

mod group;
mod replicated;
mod stream;
