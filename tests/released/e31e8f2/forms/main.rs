//! Forms that the attribute macros accept since version 0.1.1, one module per form.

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

mod commands;
mod group_options;
mod stream_options;
