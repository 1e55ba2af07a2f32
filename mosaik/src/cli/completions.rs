//! `mosaik completions`: the script that completes the command in a shell.

use clap::CommandFactory as _;

use super::{
    args::{Cli, Completions},
    output::Output,
    signal::End,
};

pub(super) fn run(args: &Completions) -> anyhow::Result<End> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut Cli::command(), "mosaik", &mut script);
    let mut out = Output::new();
    // A closed pipe is not an error.
    let _ = out.line(script.trim_ascii_end())?;
    let _ = out.flush()?;
    Ok(End::Done)
}
