//! Runs the command in a simulated world, so that a simulation operates its network as a user does.

use clap::{Command, CommandFactory as _, FromArgMatches as _};
use futures::future::LocalBoxFuture;

use super::{args::Cli, run::dispatch, signal::Interrupt};
use crate::sim::{Crashed, Host};

/// Runs `mosaik ARGS…` on `host`. The command reads no variable, and its paths name real files.
///
/// # Errors
/// Fails if the command would exit with another code than 0, or if the host crashes.
pub fn simulate<'a>(host: &'a Host, args: &'a [&str]) -> LocalBoxFuture<'a, anyhow::Result<()>> {
    Box::pin(async move {
        let parser = without_variables(Cli::command()).no_binary_name(true);
        let cli = Cli::from_arg_matches(&parser.try_get_matches_from(args)?)?;
        let mut process = host.process();
        // A backup locks files and resolves paths, which a simulated disk cannot do.
        process.has_real_files = true;
        let mut end = Err(Crashed.into());
        let running = async { end = dispatch(cli.command, Interrupt::never()).await };
        process.scope(running).await;
        end.map(drop)
    })
}

fn without_variables(command: Command) -> Command {
    let command = command.mut_args(|arg| arg.env(None));
    command.mut_subcommands(without_variables)
}
