//! Forms that the attribute macros accept since version 0.1.3, one module per form.

#![allow(dead_code)]

mod conditions;
mod group {
    mod outboxes;
    mod strict_types;
}
mod hints;
