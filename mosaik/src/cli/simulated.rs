//! Runs the command in a simulated world, so that a simulation operates its network as a user does.

use clap::{Command, CommandFactory as _, FromArgMatches as _};
use futures::future::{BoxFuture, LocalBoxFuture};

use super::{
    args::Cli,
    console::Console,
    run::{conclude, dispatch},
    signal::Interrupt,
};
use crate::{
    insight,
    network::Network,
    sim::{Crashed, Host},
};

/// The exit code for invalid arguments.
const INVALID: u8 = 2;

/// Runs `mosaik ARGS…` on `host`. The command reads no variable, and its paths name real files.
///
/// # Errors
/// Fails if the command would exit with another code than 0, or if the host crashes.
pub fn simulate<'a>(host: &'a Host, args: &'a [&str]) -> LocalBoxFuture<'a, anyhow::Result<()>> {
    Box::pin(async move {
        let cli = parse(args)?;
        let running = dispatch(cli.command, Interrupt::never());
        run_on(host, running).await?.map(drop)
    })
}

/// Like [`simulate`], but connects the command to `console`, and returns its exit code. When `signal` completes, the
/// command is interrupted as by Ctrl-C.
///
/// # Errors
/// Fails if the host crashes.
pub fn simulate_with<'a>(
    host: &'a Host,
    args: &'a [&str],
    console: Console,
    signal: BoxFuture<'static, ()>,
) -> LocalBoxFuture<'a, Result<u8, Crashed>> {
    Box::pin(async move {
        let cli = match parse(args) {
            Ok(cli) => cli,
            Err(error) if error.use_stderr() => {
                (console.stderr)(error.to_string().trim_end());
                return Ok(INVALID);
            }
            // For clap, a request for help is an error too.
            Err(help) => {
                (console.stdout)(help.to_string().trim_end());
                return Ok(0);
            }
        };
        let running = async { conclude(dispatch(cli.command, Interrupt::after(signal)).await) };
        run_on(host, console.attach(running)).await
    })
}

/// Lets a simulated node keep track of the groups whose members have stopped, as every real node does. `status`,
/// `backup` and `delete` ask for them. Call this right after the node is built.
pub fn keep_inventory(network: &Network) {
    insight::keep_inventory(network.insight());
}

async fn run_on<T>(host: &Host, command: impl Future<Output = T>) -> Result<T, Crashed> {
    let mut process = host.process();
    // A backup locks files and resolves paths, which a simulated disk cannot do.
    process.has_real_files = true;
    let mut end = Err(Crashed);
    process.scope(async { end = Ok(command.await) }).await;
    end
}

fn parse(args: &[&str]) -> Result<Cli, clap::Error> {
    let parser = without_variables(Cli::command());
    let words = std::iter::once("mosaik").chain(args.iter().copied());
    Cli::from_arg_matches(&parser.try_get_matches_from(words)?)
}

fn without_variables(command: Command) -> Command {
    let command = command.mut_args(|arg| arg.env(None));
    command.mut_subcommands(without_variables)
}
