//! Declarations in a crate with strict lints. The macro expansions must trigger none of these rustc
//! or Clippy lints.
#![forbid(unsafe_code)]
#![deny(
    missing_docs,
    missing_debug_implementations,
    unused_qualifications,
    unreachable_pub,
    unused,
    clippy::all,
    clippy::pedantic
)]

pub mod group;
pub mod outbox;
pub mod replicated;
pub mod service;
pub mod stream;

#[cfg(test)]
mod tests {
    /// Expects two declarations of each kind, and one with outboxes. Generic declarations only register on first use.
    #[test]
    fn non_generic_declarations_are_registered() {
        assert_eq!(mosaik::declarations().len(), 7);
    }
}
