//! Makes the command read variables by the rules of a node.

use std::{env, ffi::OsStr};

use clap::{
    Arg, ArgAction, ArgMatches, Command, Error, builder::TypedValueParser, error::ErrorKind,
    parser::ValueSource,
};
use mosaik_base::error_text::ErrorText;

use crate::{
    insight::Doubt,
    network::{
        values::{is_true, plain},
        variables::{Protection, check, counts_as_unset, names_file, unknown},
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

/// Checks the secrets in files, and the variables that the subcommand uses and that no option overrides.
pub(super) fn doubts(command: &Command, matches: &ArgMatches) -> Result<Vec<Doubt>, Error> {
    let (command, matches) = innermost(command, matches);
    let source = |arg: &Arg| matches.value_source(arg.get_id().as_str());
    let mut found = Vec::new();
    for arg in command.get_arguments() {
        if source(arg) == Some(ValueSource::CommandLine) {
            check_files(arg, matches)?;
        }
        let Some((name, text)) = variable(arg) else {
            continue;
        };
        if source(arg) != Some(ValueSource::EnvVariable) {
            continue;
        }
        match replacing_file(command, arg).and_then(source) {
            Some(ValueSource::CommandLine) => continue,
            Some(ValueSource::EnvVariable) => {
                let why = format!("{name}_FILE is set too; unset one of them");
                return Err(invalid(name, &why));
            }
            _ => {}
        }
        let in_file = names_file(name).then(|| matches.get_one::<String>(arg.get_id().as_str()));
        let text = in_file.flatten().unwrap_or(&text);
        found.extend(check(name, text).map_err(|why| invalid(name, &why))?);
    }
    Ok(found)
}

/// Rejects a blank secret or a placeholder in the files that an option names.
fn check_files(arg: &Arg, matches: &ArgMatches) -> Result<(), Error> {
    let name = arg.get_env().and_then(OsStr::to_str);
    let Some(name) = name.filter(|name| names_file(name)) else {
        return Ok(());
    };
    let secrets = matches.get_many::<String>(arg.get_id().as_str());
    for secret in secrets.into_iter().flatten() {
        check(name, secret).map_err(|why| invalid(&arg.to_string(), &why))?;
    }
    Ok(())
}

/// The option `--…-file` that takes the place of `arg`. Options that may be repeated add up instead.
fn replacing_file<'a>(command: &'a Command, arg: &Arg) -> Option<&'a Arg> {
    let long = format!("{}-file", arg.get_long()?);
    let mut options = command.get_arguments();
    let file = options.find(|option| option.get_long() == Some(long.as_str()))?;
    matches!(file.get_action(), ArgAction::Set).then_some(file)
}

/// Returns a doubt for each unknown variable. Fails if a misspelling leaves a subcommand without its secret.
pub(super) fn misspellings(command: &Command, matches: &ArgMatches) -> Result<Vec<Doubt>, Error> {
    let (command, matches) = innermost(command, matches);
    // A subcommand without such an option cannot lack the secret.
    let has = |option: &str| {
        let is_taken = command.get_arguments().any(|arg| arg.get_id() == option);
        !is_taken || matches.contains_id(option) || matches.contains_id(&format!("{option}_file"))
    };
    let protection = Protection {
        has_secret: has("shared_secret"),
        has_operator_secret: has("operator_secret"),
        // No variable sets the data directory of a command, so a misspelled one does no harm.
        has_data_dir: true,
    };
    let mut found = Vec::new();
    for variable in env::vars_os().filter_map(|variable| unknown(&variable)) {
        if variable.is_risk(protection) {
            let text = format!("{}\n", variable.doubt);
            return Err(Error::raw(ErrorKind::ValueValidation, text));
        }
        found.push(variable.doubt);
    }
    Ok(found)
}

/// The subcommand that runs, and its arguments.
fn innermost<'a>(command: &'a Command, matches: &'a ArgMatches) -> (&'a Command, &'a ArgMatches) {
    if let Some((name, matches)) = matches.subcommand()
        && let Some(command) = command.find_subcommand(name)
    {
        return innermost(command, matches);
    }
    (command, matches)
}

fn variable(arg: &Arg) -> Option<(&str, String)> {
    let name = arg.get_env()?.to_str()?;
    Some((name, env::var(name).ok()?))
}

fn invalid(name: &str, why: &str) -> Error {
    let text = format!("invalid value for '{name}': {why}\n");
    Error::raw(ErrorKind::ValueValidation, text)
}

pub(super) fn parse_switch(text: &str) -> Result<bool, !> {
    Ok(is_true(text))
}

/// Reads a secret, a key or a ticket from a file. Unlike the parsers of clap, it keeps the value out of an error.
#[derive(Clone)]
pub(super) struct Credential<T>(pub(super) fn(&str) -> Result<T, ErrorText>);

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

/// Parses the variable of a secret, and rejects the same secret as an argument.
#[derive(Clone)]
pub(super) struct VariableOnly<T>(pub(super) fn(&str) -> Result<T, ErrorText>);

impl<T: Clone + Send + Sync + 'static> TypedValueParser for VariableOnly<T> {
    type Value = T;

    fn parse_ref(&self, _: &Command, arg: Option<&Arg>, _: &OsStr) -> Result<T, Error> {
        let flag = arg.and_then(Arg::get_long).unwrap_or_default();
        let text = format!(
            "`--{flag}` was removed, because the list of processes shows arguments to all users; \
             give `--{flag}-file FILE`, or set {}\n",
            variable_name(arg)
        );
        Err(Error::raw(ErrorKind::UnknownArgument, text))
    }

    fn parse_ref_(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
        source: ValueSource,
    ) -> Result<T, Error> {
        if source != ValueSource::EnvVariable {
            return self.parse_ref(command, arg, value);
        }
        let text = value.to_str().ok_or_else(|| "give text in UTF-8".into());
        text.and_then(self.0)
            .map_err(|why| invalid(&variable_name(arg), &why))
    }
}

/// Derives the name from the option's, because an option is detached from a variable that counts as unset.
fn variable_name(arg: Option<&Arg>) -> String {
    let flag = arg.and_then(Arg::get_long).unwrap_or_default();
    format!("MOSAIK_{}", flag.replace('-', "_").to_uppercase())
}

/// Takes a secret as it is, with any quotes and blanks.
#[expect(clippy::unnecessary_wraps, reason = "the signature of a parser")]
pub(super) fn literal(text: &str) -> Result<String, ErrorText> {
    Ok(text.into())
}
