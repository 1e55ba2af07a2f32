//! The schemas and options of a whole program, for a check before a deployment.
//!
//! `program` collects and encodes them. `diff` pairs the names of two programs, and `edits` judges the options that
//! `saved` defines. The methods that need no node are in `testing`.

mod diff;
mod edits;
mod program;
mod saved;

pub use diff::SchemaDiff;
pub use program::ProgramSchemas;
pub(crate) use saved::SavedLimits;
