//! Forms that the attribute macros accept since version 0.1.4, one module per form.

#![allow(dead_code)]

mod hints;
mod options;
