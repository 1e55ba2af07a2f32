//! Makes the command read variables by the rules of a node.

use std::{convert::Infallible, env, ffi::OsStr};

use clap::{
    Arg, ArgMatches, Command, Error, builder::TypedValueParser, error::ErrorKind,
    parser::ValueSource,
};

use crate::{
    insight::Doubt,
    network::{
        values::{is_true, plain},
        variables::{check, counts_as_unset, names_file},
    },
};

/// Detaches the options from the variables that count as unset.
pub(super) fn without_blanks(command: Command) -> Command {
    let command = command.mut_args(|arg| match variable(&arg) {
        Some((name, text)) if counts_as_unset(name, &text) => arg.env(None),
        _ => arg,
    });
    command.mut_subcommands(without_blanks)
}

/// Checks the variables that the subcommand uses, and that no option overrides.
pub(super) fn doubts(command: &Command, matches: &ArgMatches) -> Result<Vec<Doubt>, Error> {
    if let Some((name, matches)) = matches.subcommand()
        && let Some(command) = command.find_subcommand(name)
    {
        return doubts(command, matches);
    }
    let mut found = Vec::new();
    for arg in command.get_arguments() {
        if let Some((name, text)) = variable(arg)
            && matches.value_source(arg.get_id().as_str()) == Some(ValueSource::EnvVariable)
        {
            let in_file =
                names_file(name).then(|| matches.get_one::<String>(arg.get_id().as_str()));
            let text = in_file.flatten().unwrap_or(&text);
            found.extend(check(name, text).map_err(|why| invalid(name, &why))?);
        }
    }
    Ok(found)
}

fn variable(arg: &Arg) -> Option<(&str, String)> {
    let name = arg.get_env()?.to_str()?;
    Some((name, env::var(name).ok()?))
}

fn invalid(name: &str, why: &str) -> Error {
    let text = format!("invalid value for '{name}': {why}\n");
    Error::raw(ErrorKind::ValueValidation, text)
}

pub(super) fn parse_switch(text: &str) -> Result<bool, Infallible> {
    Ok(is_true(text))
}

/// Parses a key or a ticket, or reads a secret. Unlike the parsers of clap, it keeps the value out of an error.
#[derive(Clone)]
pub(super) struct Credential<T>(pub(super) fn(&str) -> Result<T, String>);

impl<T: Clone + Send + Sync + 'static> TypedValueParser for Credential<T> {
    type Value = T;

    fn parse_ref(&self, _: &Command, arg: Option<&Arg>, value: &OsStr) -> Result<T, Error> {
        let option = arg.map(Arg::to_string).unwrap_or_default();
        let text = value.to_str().ok_or_else(|| "give text in UTF-8".into());
        text.and_then(self.0).map_err(|why| invalid(&option, &why))
    }

    fn parse_ref_(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
        source: ValueSource,
    ) -> Result<T, Error> {
        match (source, arg.and_then(variable)) {
            (ValueSource::EnvVariable, Some((name, text))) => {
                let text = if names_file(name) {
                    text.as_str()
                } else {
                    plain(&text)
                };
                self.0(text).map_err(|why| invalid(name, &why))
            }
            _ => self.parse_ref(command, arg, value),
        }
    }
}
