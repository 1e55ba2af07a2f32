//! The default network, and the networks that `mosaik beacon` serves.

use std::collections::BTreeSet;

use clap::{
    ArgMatches, Args, Command, Error, FromArgMatches, error::ErrorKind, parser::ValueSource,
};
use mosaik_base::id::NetworkId;

/// Unrelated users share this network name, so its nodes are not looked up in the DHT.
pub(super) const DEFAULT_NETWORK: &str = "mosaik";

/// The networks that a beacon serves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Served {
    Named(Vec<String>),
    /// A new network with a random, unguessable id.
    New,
}

impl Served {
    /// The name of each network, or the text of its id.
    pub(super) fn names(&self) -> Vec<String> {
        let mut seen = BTreeSet::new();
        match self {
            Self::Named(names) => {
                let names = names.iter().filter(|name| seen.insert(*name));
                names.cloned().collect()
            }
            Self::New => vec![NetworkId::random().to_string()],
        }
    }
}

/// The options that select the networks to serve.
#[derive(Debug, Args)]
struct Options {
    /// Name or id of a network to serve; may be repeated. A random id admits whoever reads it, so give that in the variable
    #[arg(
        long = "network",
        value_name = "NAME",
        env = "MOSAIK_NETWORK",
        hide_env_values = true,
        default_value = DEFAULT_NETWORK,
        value_delimiter = ','
    )]
    networks: Vec<String>,
    /// Serve a new network with a random id, and print what others need to join it, ready to paste
    #[arg(long)]
    new: bool,
}

impl FromArgMatches for Served {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let options = Options::from_arg_matches(matches)?;
        if !options.new {
            return Ok(Self::Named(options.networks));
        }
        // `conflicts_with` would also reject `MOSAIK_NETWORK`, but options override the
        // environment.
        match matches.value_source("networks") {
            Some(ValueSource::CommandLine) => Err(Error::raw(
                ErrorKind::ArgumentConflict,
                "`--new` creates a network, so it cannot be combined with `--network`",
            )),
            _ => Ok(Self::New),
        }
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for Served {
    fn augment_args(command: Command) -> Command {
        Options::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Options::augment_args_for_update(command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(options: &[&str]) -> Result<Served, Error> {
        let command = Served::augment_args(Command::new("beacon")).no_binary_name(true);
        Served::from_arg_matches(&command.try_get_matches_from(options)?)
    }

    #[test]
    fn networks_are_named_or_new() {
        let named = parse(&["--network", "one,two", "--network", "one"]).unwrap();
        assert_eq!(named.names(), ["one", "two"]);
        let new = parse(&["--new"]).unwrap();
        assert_eq!(new, Served::New);
        let ids = new.names();
        assert_eq!(ids.len(), 1);
        let id = NetworkId::from(&ids[0]);
        assert_eq!(id.to_string(), ids[0], "an id, not a name");
        for both in [["--new", "--network=one"], ["--network=one", "--new"]] {
            let error = parse(&both).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::ArgumentConflict);
        }
    }
}
