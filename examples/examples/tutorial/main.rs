//! The programs of the book's tutorial, in one executable that is linked once.
//!
//! `STEP=3 cargo run --example tutorial -- serve` runs the program of step 3. `STEP=mosaik` runs the `mosaik` command.
//! The program of steps 6 and 7 is the example `tutorial_release`.

mod group;
mod outbox;
mod service;
mod stream;

use std::process::ExitCode;

fn main() -> anyhow::Result<ExitCode> {
    match std::env::var("STEP").as_deref() {
        Ok("1") => stream::main()?,
        Ok("2") => service::main()?,
        Ok("3" | "4") => group::main()?,
        Ok("5") => outbox::main()?,
        Ok("mosaik") => return Ok(mosaik::cli::main()),
        _ => anyhow::bail!("set `STEP` to a number from 1 to 5"),
    }
    Ok(ExitCode::SUCCESS)
}
