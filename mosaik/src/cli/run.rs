//! The entry point: parses the arguments, runs the command and returns the exit code.

use std::process::ExitCode;

use anyhow::Context as _;
use clap::{CommandFactory as _, FromArgMatches as _};
use tracing_subscriber::EnvFilter;

use super::{
    args::{Cli, Command, Group},
    beacon, charter, compact, completions, export, groups, import, output, pause, peers, publish,
    recover, schema,
    signal::{End, INTERRUPTED, Interrupt},
    subscribe, timers, variables, verify, wait,
};

#[cfg(feature = "dht")]
use super::dht;

/// Runs the command that the process was started with.
pub fn main() -> ExitCode {
    let cli = parse().unwrap_or_else(|error| error.exit());
    if !matches!(&cli.command, Command::Status(command) if command.owns_terminal()) {
        log(cli.command.verbosity());
    }
    ExitCode::from(conclude(run(cli.command)))
}

/// Prints the error of a command that has failed, and returns the exit code.
pub(super) fn conclude(end: anyhow::Result<End>) -> u8 {
    match end {
        Ok(End::Done) => 0,
        Ok(End::Interrupted) => INTERRUPTED,
        Err(error) => {
            output::note(format_args!("error: {error:#}"));
            1
        }
    }
}

/// Parses the arguments and the variables, and warns of probable mistakes.
fn parse() -> Result<Cli, clap::Error> {
    let mut command = variables::without_blanks(Cli::command());
    let matches = command.get_matches_mut();
    let mut cli = Cli::from_arg_matches(&matches).map_err(|error| error.format(&mut command))?;
    // Each new shell runs this command.
    if matches!(cli.command, Command::Completions(_)) {
        return Ok(cli);
    }
    let doubts = variables::doubts(&command, &matches)?;
    let misspellings = variables::misspellings(&command, &matches)?;
    for doubt in doubts.iter().chain(&misspellings) {
        output::note(format_args!("warning: {doubt}"));
    }
    if let Command::Beacon(beacon) = &mut cli.command {
        beacon.doubts = doubts;
    }
    Ok(cli)
}

fn run(command: Command) -> anyhow::Result<End> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    // The command runs on this thread, which serves no other task, and may block on its output.
    let end = runtime.block_on(async {
        let interrupt = Interrupt::listen()?;
        dispatch(command, interrupt).await
    });
    // A thread that reads standard input cannot be interrupted, so it is not waited for.
    runtime.shutdown_background();
    end
}

pub(super) async fn dispatch(command: Command, interrupt: Interrupt) -> anyhow::Result<End> {
    match command {
        Command::Publish(args) => Box::pin(publish::run(args, &interrupt)).await,
        Command::Subscribe(args) => Box::pin(subscribe::run(args, &interrupt)).await,
        Command::Beacon(args) => Box::pin(beacon::run(args, &interrupt)).await,
        Command::Peers(args) => Box::pin(peers::run(args, &interrupt)).await,
        #[cfg(feature = "dht")]
        Command::Dht(args) => Box::pin(dht::run(args, &interrupt)).await,
        Command::Groups(args) => Box::pin(groups::run(args, &interrupt)).await,
        Command::Schema(args) => Box::pin(schema::run(args, &interrupt)).await,
        Command::Group(Group::Upgrade(args)) => Box::pin(schema::upgrade(args, &interrupt)).await,
        Command::Status(command) => Box::pin(command.run(&interrupt)).await,
        Command::Ui(command) => Box::pin(command.run(&interrupt)).await,
        Command::Data(command) => Box::pin(command.run(&interrupt)).await,
        Command::Steer(command) => Box::pin(command.run(&interrupt)).await,
        Command::Delete(command) => Box::pin(command.run(&interrupt)).await,
        Command::Outbox(command) => Box::pin(command.run(&interrupt)).await,
        Command::Keyed(command) => Box::pin(command.run(&interrupt)).await,
        Command::Topic(command) => Box::pin(command.run(&interrupt)).await,
        Command::Backup(command) => Box::pin(command.run(&interrupt)).await,
        Command::Group(Group::Recording(command)) => Box::pin(command.run(&interrupt)).await,
        Command::Group(Group::Steer(command)) => Box::pin(command.run(&interrupt)).await,
        Command::Completions(args) => completions::run(&args),
        Command::Group(Group::Show(args)) => Box::pin(groups::show(args, &interrupt)).await,
        Command::Group(Group::Wait(args)) => Box::pin(wait::run(args, &interrupt)).await,
        Command::Group(Group::Compact(args)) => Box::pin(compact::run(args, &interrupt)).await,
        Command::Group(Group::Verify(args)) => Box::pin(verify::run(args, &interrupt)).await,
        Command::Group(Group::Pause(args)) => Box::pin(pause::run(args, true, &interrupt)).await,
        Command::Group(Group::Unpause(args)) => Box::pin(pause::run(args, false, &interrupt)).await,
        Command::Group(Group::Timers(args)) => Box::pin(timers::run(args, &interrupt)).await,
        Command::Group(Group::Repair(args)) => Box::pin(verify::repair(args, &interrupt)).await,
        Command::Group(Group::Export(args)) => Box::pin(export::run(args, &interrupt)).await,
        Command::Group(Group::Import(args)) => Box::pin(import::run(args, &interrupt)).await,
        Command::Group(Group::End(args)) => Box::pin(charter::end(args, &interrupt)).await,
        Command::Group(Group::Resume(args)) => Box::pin(charter::resume(args, &interrupt)).await,
        Command::Group(Group::Recover(args)) => Box::pin(recover::run(args, &interrupt)).await,
    }
}

fn log(verbosity: u8) {
    let filter = match verbosity {
        // iroh logs an error if the process ends before a silent peer has confirmed the close.
        0 => EnvFilter::try_from_default_env()
            .unwrap_or_else(|_| EnvFilter::new("error,mosaik=warn,mainline=off,iroh::socket=off")),
        // The DHT client (`mainline`) logs errors when there is merely no internet access.
        1 => EnvFilter::new("warn,mosaik=info,mainline=off"),
        2 => EnvFilter::new("info,mosaik=debug"),
        // The relay client would log the password of a proxy.
        _ => EnvFilter::new("debug,mosaik=trace,iroh_relay::client::tls=info"),
    };
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(|| output::Log)
        .with_ansi(false)
        .init();
}
