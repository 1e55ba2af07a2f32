//! Forms that the attribute macros accept, one module per form.

#![allow(dead_code, missing_debug_implementations, unreachable_pub)]

/// Lists the declarations in the calling file.
macro_rules! here {
    () => {
        mosaik::declarations()
            .into_iter()
            .filter(|declaration| declaration.location().file == file!())
            .collect::<::std::vec::Vec<_>>()
    };
}

mod checked_fields;
mod conditions;
mod constant_names;
mod group;
mod hints;
mod replicated;
mod service;
mod stream;
mod surroundings;
