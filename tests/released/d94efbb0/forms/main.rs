//! Forms that the attribute macros accept since version 0.1.2, one module per form.

#![allow(dead_code)]

/// Lists the declarations in the calling file.
macro_rules! here {
    () => {
        mosaik::declarations()
            .into_iter()
            .filter(|declaration| declaration.location().file == file!())
            .collect::<::std::vec::Vec<_>>()
    };
}

mod api;
mod checked_fields;
mod constant_names;
mod group {
    mod lead;
    mod names;
    mod options;
    mod strict;
    mod timers;
}
mod replicated {
    mod options;
    mod own_methods;
}
mod service;
mod stream {
    mod lookalikes;
}
#[forbid(unsafe_code)]
#[deny(
    missing_docs,
    missing_debug_implementations,
    unused_qualifications,
    unreachable_pub,
    unused,
    clippy::all,
    clippy::pedantic
)]
pub mod strict_service;
mod surroundings;
