//! Finds mistakes in the names and values of `MOSAIK_*` variables, for nodes and for the command.
//!
//! No text of this module holds a value, because any value may be a misplaced secret.

use std::{ffi::OsString, path::Path};

use mosaik_base::{error_text::ErrorText, id::NetworkId};
use mosaik_net::discovery::edit_distance;

use super::values::{assigned_value, is_placeholder, plain, switch};
use crate::insight::Doubt;

pub(super) const NETWORK: &str = "MOSAIK_NETWORK";
pub(super) const SECRET: &str = "MOSAIK_SHARED_SECRET";
pub(super) const SECRET_FILE: &str = "MOSAIK_SHARED_SECRET_FILE";
pub(super) const ALSO_ACCEPTED: &str = "MOSAIK_ALSO_ACCEPT_SECRET";
pub(super) const ALSO_ACCEPTED_FILE: &str = "MOSAIK_ALSO_ACCEPT_SECRET_FILE";
pub(super) const KEY: &str = "MOSAIK_SECRET_KEY";
pub(super) const KEY_FILE: &str = "MOSAIK_SECRET_KEY_FILE";
pub(super) const TICKET: &str = "MOSAIK_ACCESS_TICKET";
pub(super) const TICKET_FILE: &str = "MOSAIK_ACCESS_TICKET_FILE";
pub(super) const OPERATOR: &str = "MOSAIK_OPERATOR_SECRET";
pub(super) const OPERATOR_FILE: &str = "MOSAIK_OPERATOR_SECRET_FILE";
pub(super) const DATA_DIR: &str = "MOSAIK_DATA_DIR";
pub(super) const PUBLIC: &str = "MOSAIK_PUBLIC";
pub(super) const OFFLINE: &str = "MOSAIK_OFFLINE";
pub(super) const RELAYS: &str = "MOSAIK_RELAYS";
const DHT_BOOTSTRAP: &str = "MOSAIK_DHT_BOOTSTRAP";
const GROUP_KEY: &str = "MOSAIK_GROUP_KEY";

pub(super) const EMPTY: &str = "it is empty or blank; give a value, or unset it";

const COMMENT: &str = "seems to end in a comment, which counts as part of the value";
const PREFIX: &str = "MOSAIK_";
/// Up to this distance, an unknown name is probably meant as a known name.
const NEAR: usize = 2;

#[derive(Clone, Copy, PartialEq)]
enum Form {
    /// Quotes and blanks are part of the value, because running networks depend on them.
    Literal,
    /// A blank value counts as unset.
    Optional,
    /// Yes or no. A blank value counts as unset.
    Switch,
    /// A blank value is an error, or has a meaning of its own.
    Explicit,
    /// The path of a file with a secret.
    File,
    /// The path of a file with a key or a ticket, which has a parser of its own.
    ParsedFile,
}

/// The variables of all features. Of two equally near names, the first is suggested.
const KNOWN: &[(&str, Form)] = &[
    (NETWORK, Form::Literal),
    (SECRET, Form::Literal),
    (SECRET_FILE, Form::File),
    (ALSO_ACCEPTED, Form::Literal),
    (DATA_DIR, Form::Explicit),
    (RELAYS, Form::Explicit),
    (KEY, Form::Explicit),
    (GROUP_KEY, Form::Literal),
    ("MOSAIK_GROUP_KEY_FILE", Form::File),
    ("MOSAIK_RELAY_PROXY", Form::Optional),
    ("MOSAIK_FOUNDED_BY", Form::Explicit),
    (OFFLINE, Form::Switch),
    (PUBLIC, Form::Switch),
    ("MOSAIK_NO_DHT", Form::Switch),
    ("MOSAIK_NO_LAN", Form::Switch),
    ("MOSAIK_AWAIT_RESTORE", Form::Switch),
    ("MOSAIK_BOOTSTRAP", Form::Optional),
    (DHT_BOOTSTRAP, Form::Explicit),
    (TICKET, Form::Optional),
    ("MOSAIK_TAGS", Form::Optional),
    ("MOSAIK_NAME", Form::Optional),
    ("MOSAIK_ZONE", Form::Optional),
    ("MOSAIK_BIND", Form::Optional),
    ("MOSAIK_HTTP", Form::Optional),
    (OPERATOR, Form::Literal),
    (OPERATOR_FILE, Form::File),
    (ALSO_ACCEPTED_FILE, Form::File),
    (KEY_FILE, Form::ParsedFile),
    (TICKET_FILE, Form::ParsedFile),
];

fn form(variable: &str) -> Option<Form> {
    let (_, form) = KNOWN.iter().find(|(name, _)| *name == variable)?;
    Some(*form)
}

/// Whether the variable names a file whose text counts literally.
#[cfg(feature = "cli")]
pub(crate) fn names_file(variable: &str) -> bool {
    form(variable) == Some(Form::File)
}

pub(crate) fn counts_as_unset(variable: &str, text: &str) -> bool {
    match form(variable) {
        Some(Form::Optional | Form::Switch) => plain(text).is_empty(),
        _ => {
            [
                ALSO_ACCEPTED,
                ALSO_ACCEPTED_FILE,
                TICKET_FILE,
                DHT_BOOTSTRAP,
            ]
            .contains(&variable)
                && text.is_empty()
        }
    }
}

/// Returns a doubt if the value probably does not have the intended meaning. Fails for a value that could open
/// the network by mistake, such as a secret that is blank or a placeholder.
///
/// If the variable names a file, `text` is the secret in that file.
pub(crate) fn check(variable: &str, text: &str) -> Result<Option<Doubt>, ErrorText> {
    let is_blank = plain(text).is_empty();
    Ok(match (variable, form(variable)) {
        (SECRET | ALSO_ACCEPTED | OPERATOR, _) if is_blank => return Err(EMPTY.into()),
        (SECRET_FILE | ALSO_ACCEPTED_FILE | OPERATOR_FILE, _) if is_blank => {
            return Err("the secret in the file is blank".into());
        }
        (SECRET | ALSO_ACCEPTED | OPERATOR | GROUP_KEY | TICKET, _) if is_placeholder(text) => {
            return Err(
                "it holds a placeholder that nothing has replaced; give the secret itself".into(),
            );
        }
        (PUBLIC, _) if switch(text).is_none() => {
            return Err("it is neither yes nor no; write `true` or `false`".into());
        }
        (_, Some(Form::File)) => literal(&format!("the secret in {variable}"), text),
        // The parser of a random id ignores quotes.
        (NETWORK, _) if text.parse() == Ok(NetworkId::from(text)) => None,
        (RELAYS, _) if is_blank => Some(Doubt {
            cause: format!("{RELAYS} is blank, so the node uses no relay"),
            remedy: "give a URL, or unset the variable",
        }),
        (DHT_BOOTSTRAP, _) if is_blank => Some(Doubt {
            cause: format!("{DHT_BOOTSTRAP} is blank, so it names no node of a DHT"),
            remedy: "give `host:port`, or unset the variable",
        }),
        ("MOSAIK_FOUNDED_BY" | DHT_BOOTSTRAP, _) | (_, Some(Form::Optional))
            if has_comment(text) =>
        {
            Some(Doubt {
                cause: format!("{variable} {COMMENT}"),
                remedy: "move the comment to a line of its own",
            })
        }
        (_, Some(Form::Literal)) => literal(variable, text),
        (_, Some(Form::Switch)) if switch(text).is_none() => Some(Doubt {
            cause: format!("{variable} is neither yes nor no, and counts as yes"),
            remedy: "write `true` or `false`",
        }),
        _ => None,
    })
}

pub(super) fn has_comment(text: &str) -> bool {
    text.contains(" #") || text.contains("\t#")
}

fn literal(subject: &str, text: &str) -> Option<Doubt> {
    let flaw = if text.is_empty() {
        "is empty, which differs from unset"
    } else if plain(text) != text {
        "has quotes, blanks or a line end around it, which count as part of the value"
    } else if has_comment(text) {
        COMMENT
    } else if text.contains('\n') {
        "has several lines, which all count as part of the value, even a comment"
    } else if assigned_value(text).is_some() {
        "starts with a variable's name, which counts as part of the value"
    } else if is_placeholder(text) {
        "holds a placeholder, which counts as the value"
    } else {
        return None;
    };
    Some(Doubt {
        cause: format!("{subject} {flaw}"),
        remedy: match subject {
            NETWORK => {
                "give all nodes exactly the same name; a corrected name is another network, which needs new data directories"
            }
            _ => "correct it on all nodes, since a corrected secret is another secret",
        },
    })
}

/// The end of an error about a data directory. The program's author may not know that the variable has chosen it.
pub(super) fn data_dir_origin(dir: &Path) -> &'static str {
    match std::env::var(DATA_DIR) {
        Ok(text) if dir == Path::new(plain(&text)) => {
            " (MOSAIK_DATA_DIR names this directory, and a node built with `no_env()` ignores that variable)"
        }
        _ => "",
    }
}

/// A variable that seems meant for mosaik, and that mosaik does not read.
pub(crate) struct Unknown {
    pub(crate) doubt: Doubt,
    /// The known variable that this one probably misspells.
    pub(super) meant: Option<&'static str>,
}

impl Unknown {
    /// Whether the mistake leaves the network or its steering open, or the data in memory. Any other variable may be the program's own.
    pub(crate) fn is_risk(&self, protection: Protection) -> bool {
        match self.meant {
            Some(SECRET | SECRET_FILE) => !protection.has_secret,
            Some(OPERATOR | OPERATOR_FILE) => !protection.has_operator_secret,
            Some(DATA_DIR) => !protection.has_data_dir,
            _ => false,
        }
    }
}

/// The protecting options that a node has.
#[derive(Clone, Copy)]
pub(crate) struct Protection {
    pub(crate) has_secret: bool,
    pub(crate) has_operator_secret: bool,
    pub(crate) has_data_dir: bool,
}

pub(crate) fn unknown((name, value): &(OsString, OsString)) -> Option<Unknown> {
    let name = name.to_string_lossy();
    // After a line such as `NAME: secret=`, the name holds the value.
    let mut words = name.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let word = words.find(|word| !["", "export"].contains(word))?;
    let upper = word.to_ascii_uppercase();
    let rest = upper.strip_prefix(PREFIX)?;
    if form(&name).is_some()
        || rest.starts_with("SIM_")
        || is_service_link(&name, &value.to_string_lossy())
    {
        return None;
    }
    if name == "MOSAIK_READABLE" {
        let doubt = Doubt {
            cause: format!(
                "the variable {name} has no effect, because values are readable by default now"
            ),
            remedy: "unset the variable",
        };
        return Some(Unknown { doubt, meant: None });
    }
    let rest = with_usual_words(rest);
    let known = KNOWN.iter().map(|(name, _)| *name);
    let ranked = known.map(|known| (distance(&rest, &known[PREFIX.len()..]), known));
    let (distance, nearest) = ranked.min_by_key(|(distance, _)| *distance)?;
    let flaw = match word == name {
        true => "is unknown to mosaik",
        false => "has stray characters in its name",
    };
    Some(Unknown {
        doubt: Doubt {
            cause: format!("the variable {word} {flaw}, and the nearest known name is {nearest}"),
            remedy: "correct the name, or unset the variable",
        },
        meant: (distance <= NEAR).then_some(nearest),
    })
}

/// Replaces the words that other products use for a protecting option, so that `DATA_PATH` counts as `DATA_DIR`.
fn with_usual_words(name: &str) -> String {
    match name.split_once('_') {
        Some(("DATA", "PATH" | "FOLDER")) => "DATA_DIR".into(),
        Some((kind @ ("SHARED" | "OPERATOR"), "KEY" | "TOKEN" | "PASSWORD")) => {
            format!("{kind}_SECRET")
        }
        _ => name.into(),
    }
}

/// Whether Kubernetes sets this variable for a Service such as `mosaik` or `mosaik-http`.
fn is_service_link(name: &str, value: &str) -> bool {
    let words: Vec<_> = name.split('_').collect();
    let has_port = |words: &[&str]| matches!(words, ["PORT", _, "TCP" | "UDP" | "SCTP"]);
    name.ends_with("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || name.ends_with("_PORT") && value.contains("://")
        || words.windows(3).any(has_port)
}

/// The number of edits between two names. Missing words count as one edit, and extra words as two.
fn distance(given: &str, known: &str) -> usize {
    // Any other single word may be a variable of the program.
    let is_specific = given.contains('_') || ["DATA", "DIR"].contains(&given);
    let is_shorter = is_specific && known.contains(given);
    let is_secret = given.ends_with("_SECRET") || edit_distance(given, "SECRET") <= 1;
    let is_variant = match is_secret {
        true => known == &SECRET[PREFIX.len()..],
        false => given.contains(known),
    };
    let bounds = [is_shorter.then_some(1), is_variant.then_some(NEAR)];
    bounds
        .into_iter()
        .flatten()
        .fold(edit_distance(given, known), usize::min)
}
