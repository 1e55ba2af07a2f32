//! Running jobs, while their nodes stop or fail.

mod campaign;
mod stopping;
