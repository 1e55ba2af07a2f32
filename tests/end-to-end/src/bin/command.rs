//! The `mosaik` command, built with the features that all tests share.
//!
//! `cargo build --bin mosaik` would build iroh and mosaik once more, with fewer features.

use std::process::ExitCode;

fn main() -> ExitCode {
    mosaik::cli::main()
}
