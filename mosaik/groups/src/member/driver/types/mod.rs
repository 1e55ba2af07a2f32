//! Lets programs with different types be members of one group.
//!
//! [`base`] agrees on the first schema of the group, and [`file`](mod@file) keeps the schemas on disk.
//! [`versions`] admits a command once every voter has it. [`upgrade`] proposes the switch to newer
//! types. `survey` asks the peers for their schemas. [`retirement`] stops a program that would hide items.

pub(super) mod base;
pub(super) mod file;
pub(super) mod retirement;
mod survey;
pub(super) mod upgrade;
pub(super) mod versions;
