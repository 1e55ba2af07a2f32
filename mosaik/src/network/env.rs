//! Applies the `MOSAIK_*` variables to a builder's options.
//!
//! With `env()`, each variable overrides the code. Without it, only the variables that protect the network or its data
//! apply, and only to options that the code leaves unset.

use std::{
    ffi::{OsStr, OsString},
    net::SocketAddr,
};

use mosaik_base::{
    error_text::{ErrorText, error_text},
    id::SecretText,
    rt,
    status::MAX_ZONE,
};
use mosaik_net::transport::parse_relay;

use super::{
    builder::{BuildError, Builder, MAX_NAME, Variables},
    datadir,
    values::{PeerList, is_true, list, parse_access_ticket, parse_secret_key, plain, read_secret},
    variables::{
        self, ALSO_ACCEPTED, ALSO_ACCEPTED_FILE, DATA_DIR, EMPTY, KEY, KEY_FILE, NETWORK, OFFLINE,
        OPERATOR, OPERATOR_FILE, PUBLIC, RELAYS, SECRET, SECRET_FILE, TICKET, TICKET_FILE,
    },
};
use crate::insight::Doubt;

/// Sets an option from a variable's text. An error never quotes the text, which may be a misplaced secret.
type Setter = fn(&mut Builder, &str) -> Result<(), ErrorText>;

/// The variables that must not be empty. A gap in a template would else open the network, or lose the data.
const NEVER_EMPTY: [&str; 9] = [
    NETWORK,
    SECRET,
    SECRET_FILE,
    OPERATOR,
    OPERATOR_FILE,
    KEY,
    KEY_FILE,
    DATA_DIR,
    RELAYS,
];

/// The addresses and labels, which are all that an attested node takes from its host.
///
/// With another variable, the host could choose the directory of the node's key, admit itself to the network, or publish
/// a file of the guest as a ticket.
const FROM_HOST: [&str; 8] = [
    "MOSAIK_BOOTSTRAP",
    "MOSAIK_DHT_BOOTSTRAP",
    "MOSAIK_BIND",
    RELAYS,
    "MOSAIK_HTTP",
    "MOSAIK_NAME",
    "MOSAIK_ZONE",
    "MOSAIK_TAGS",
];

/// The setter of a `…_FILE` variable gets the text of the file.
const VARIABLES: &[(&str, Setter)] = &[
    (NETWORK, |builder, text| {
        set(&mut builder.network, text.into())
    }),
    ("MOSAIK_BOOTSTRAP", |builder, text| {
        let remedy = "give tickets, ids, `id@ip:port` or `name:port`, separated by commas";
        let PeerList(peers) = text.parse().map_err(|_| remedy)?;
        set(
            &mut builder.bootstrap,
            peers.iter().map(Into::into).collect(),
        )
    }),
    (PUBLIC, |builder, text| {
        set(&mut builder.is_public, is_true(text))
    }),
    (OFFLINE, |builder, text| {
        set(&mut builder.offline, is_true(text))
    }),
    #[cfg(feature = "dht")]
    ("MOSAIK_NO_DHT", |builder, text| {
        forbid(&mut builder.dht, text)
    }),
    #[cfg(feature = "dht")]
    ("MOSAIK_DHT_BOOTSTRAP", |builder, text| {
        set(
            &mut builder.dht_bootstrap,
            Some(list(text).map(Into::into).collect()),
        )
    }),
    #[cfg(feature = "lan")]
    ("MOSAIK_NO_LAN", |builder, text| {
        forbid(&mut builder.lan, text)
    }),
    (SECRET, set_secret),
    (SECRET_FILE, set_secret),
    (ALSO_ACCEPTED, set_also_accepted),
    (ALSO_ACCEPTED_FILE, set_also_accepted),
    (OPERATOR, set_operator_secret),
    (OPERATOR_FILE, set_operator_secret),
    (KEY, set_key),
    (KEY_FILE, set_key),
    (TICKET, set_ticket),
    (TICKET_FILE, set_ticket),
    ("MOSAIK_TAGS", |builder, text| {
        set(&mut builder.tags, list(text).map(Into::into).collect())
    }),
    ("MOSAIK_NAME", |builder, text| {
        set(&mut builder.name, Some(word(text, MAX_NAME)?))
    }),
    // An empty value is an empty list, with which the node founds nothing.
    ("MOSAIK_FOUNDED_BY", |builder, text| {
        let names = list(text).map(|name| word(name, MAX_NAME));
        set(
            &mut builder.founded_by,
            Some(names.collect::<Result<_, _>>()?),
        )
    }),
    ("MOSAIK_ZONE", |builder, text| {
        set(&mut builder.zone, Some(word(text, MAX_ZONE)?))
    }),
    ("MOSAIK_BIND", |builder, text| {
        let bind = list(text).map(address).collect::<Result<Vec<_>, _>>()?;
        let v4 = bind.iter().filter(|addr| addr.is_ipv4()).count();
        match v4.max(bind.len() - v4) {
            1 => set(&mut builder.bind, bind),
            _ => Err("give one address, or one for each IP version".into()),
        }
    }),
    (RELAYS, |builder, text| {
        match list(text).all(|url| parse_relay(url).is_some()) {
            true => set(
                &mut builder.relays,
                Some(list(text).map(Into::into).collect()),
            ),
            false => Err("give URLs such as `https://relay.example`, separated by commas".into()),
        }
    }),
    (DATA_DIR, set_data_dir),
    ("MOSAIK_AWAIT_RESTORE", |builder, text| {
        set(&mut builder.awaits_restore, is_true(text))
    }),
    ("MOSAIK_HTTP", |builder, text| {
        match cfg!(feature = "http") {
            true => set(&mut builder.http, Some(address(text)?)),
            false => Err("build the program with mosaik's feature `http`".into()),
        }
    }),
];

/// Sets the builder's options from the variables, and warns of probable mistakes.
pub(super) fn apply(builder: &mut Builder, all: &[(OsString, OsString)]) -> Result<(), BuildError> {
    for text in read_all(builder, all)? {
        rt::show::warning(&text);
    }
    Ok(())
}

/// Sets the builder's options, and returns the warnings.
fn read_all(
    builder: &mut Builder,
    all: &[(OsString, OsString)],
) -> Result<Vec<String>, BuildError> {
    let program = builder.clone();
    let mut warnings = Vec::new();
    for &(variable, setter) in VARIABLES {
        let Some(value) = value_of(all, variable) else {
            continue;
        };
        if program.is_attested() && !FROM_HOST.contains(&variable) {
            return Err(refusal_of_host(variable));
        }
        let read_into = |builder: &mut Builder| -> Result<(), BuildError> {
            let failed = |reason: ErrorText| BuildError::Variable {
                variable,
                reason: reason.into(),
            };
            let text = text_of(all, variable, value).map_err(failed)?;
            setter(builder, &text).map_err(failed)?;
            builder
                .doubts
                .extend(variables::check(variable, &text).map_err(failed)?);
            Ok(())
        };
        match effect(&program, variable) {
            Effect::Applies => read_into(builder)?,
            // The code may have read this very variable, so a bad value still stops the start, and an equal one is fine.
            Effect::YieldsToCode => {
                let mut overridden = program.clone();
                read_into(&mut overridden)?;
                if !has_same_protection(&program, &overridden) {
                    warnings.push(format!(
                        "{variable} is ignored, because the program's own setting differs; unset the variable, or call `env()` on the builder to let it win"
                    ));
                }
            }
            // A program may read its network's id from this variable itself.
            Effect::NeedsEnv
                if variable == NETWORK && program.network == (&*value.to_string_lossy()).into() => {}
            Effect::NeedsEnv => warnings.push(format!(
                "{variable} is ignored; call `env()` on the builder to apply it, or `no_env()` to ignore all variables"
            )),
        }
    }
    warnings.extend(builder.doubts.iter().map(Doubt::to_string));
    let protection = variables::Protection {
        has_secret: builder.has_secret(),
        has_operator_secret: builder.operator_secret.is_some(),
        has_data_dir: builder.data_dir.is_some(),
    };
    for unknown in all.iter().filter_map(variables::unknown) {
        if let Some(variable) = unknown.meant
            && unknown.is_risk(protection)
        {
            let reason = format!("it is unset, while {}", unknown.doubt);
            return Err(BuildError::Variable { variable, reason });
        }
        warnings.push(unknown.doubt.to_string());
    }
    Ok(warnings)
}

/// What a variable that is set does to a program.
enum Effect {
    Applies,
    /// The variable would apply if the code had left the option unset.
    YieldsToCode,
    NeedsEnv,
}

/// `program` is the builder before any variable has changed it.
fn effect(program: &Builder, variable: &str) -> Effect {
    if matches!(program.variables, Variables::All) {
        return Effect::Applies;
    }
    let is_set_in_code = match variable {
        SECRET | SECRET_FILE => program.has_secret(),
        // A second secret would admit peers that the program's own secret keeps out.
        ALSO_ACCEPTED | ALSO_ACCEPTED_FILE => {
            program.has_secret() || !program.also_accepted.is_empty()
        }
        OPERATOR | OPERATOR_FILE => program.operator_secret.is_some(),
        PUBLIC => program.is_public,
        OFFLINE => program.offline,
        DATA_DIR => program.data_dir.is_some(),
        _ => return Effect::NeedsEnv,
    };
    match is_set_in_code {
        true => Effect::YieldsToCode,
        false => Effect::Applies,
    }
}

/// Compares the options that a variable can set without `env()`.
fn has_same_protection(one: &Builder, other: &Builder) -> bool {
    let operator = |builder: &Builder| builder.operator_secret.clone().map(|secret| secret.0);
    one.shared_secret == other.shared_secret
        && one.also_accepted == other.also_accepted
        && operator(one) == operator(other)
        && one.is_public == other.is_public
        && one.offline == other.offline
        && one.data_dir == other.data_dir
}

/// The error for a variable that an attested node must not take from its host.
fn refusal_of_host(variable: &'static str) -> BuildError {
    #[cfg(feature = "tdx")]
    if [KEY, KEY_FILE].contains(&variable) {
        return mosaik_net::tickets::tdx::TdxError::KeyFromVariable.into();
    }
    let reason = "an attested node takes only addresses and labels from its host; unset the variable, and give the value in the program";
    BuildError::Variable {
        variable,
        reason: reason.into(),
    }
}

/// Returns `None` if the variable is unset, or counts as unset.
fn value_of<'a>(all: &'a [(OsString, OsString)], variable: &str) -> Option<&'a OsStr> {
    let (_, value) = all.iter().find(|(name, _)| name == variable)?;
    let is_set = !variables::counts_as_unset(variable, &value.to_string_lossy());
    is_set.then_some(value.as_os_str())
}

/// The text for a variable's setter: its value, or the secret in the file that it names.
fn text_of(
    all: &[(OsString, OsString)],
    variable: &str,
    value: &OsStr,
) -> Result<String, ErrorText> {
    let text = value.to_str().ok_or("give text in UTF-8")?;
    if text.is_empty() && NEVER_EMPTY.contains(&variable) {
        return Err(EMPTY.into());
    }
    match variable.strip_suffix("_FILE") {
        Some(direct) if value_of(all, direct).is_some() => {
            Err(error_text!("{direct} is set too; unset one of them"))
        }
        Some(_) => read_secret(text),
        None => Ok(text.into()),
    }
}

fn set_secret(builder: &mut Builder, text: &str) -> Result<(), ErrorText> {
    set(&mut builder.shared_secret, Some(SecretText(text.into())))
}

fn set_also_accepted(builder: &mut Builder, text: &str) -> Result<(), ErrorText> {
    set(&mut builder.also_accepted, vec![SecretText(text.into())])
}

fn set_operator_secret(builder: &mut Builder, text: &str) -> Result<(), ErrorText> {
    let secret = SecretText(text.into());
    set(&mut builder.operator_secret, Some(secret))
}

fn set_key(builder: &mut Builder, text: &str) -> Result<(), ErrorText> {
    set(&mut builder.key, Some(parse_secret_key(text)?))
}

fn set_ticket(builder: &mut Builder, text: &str) -> Result<(), ErrorText> {
    let ticket = parse_access_ticket(plain(text))?;
    set(&mut builder.access_tickets, vec![ticket])
}

/// Early releases took the text literally, so a directory of the literal name may hold the node's data.
fn set_data_dir(builder: &mut Builder, text: &str) -> Result<(), ErrorText> {
    let unknown = |error| {
        format!(
            "it has quotes or blanks around it, and a directory of that literal name cannot be checked for data: {error}"
        )
    };
    let meant = plain(text);
    let (dir, flaw) = if meant != text && datadir::is_used(text.as_ref()).map_err(unknown)? {
        let flaw = "has quotes, blanks or a line end around it, and the node keeps its data in the directory of that literal name";
        (text, Some(flaw))
    } else if meant.is_empty() {
        return Err(EMPTY.into());
    } else {
        let needs_shell = meant.starts_with(['~', '$', '"', '\''])
            || meant.ends_with('"')
            || variables::has_comment(meant);
        let flaw = "holds a `~`, a `$`, a quote or a comment, which counts as part of the directory's name";
        (meant, needs_shell.then_some(flaw))
    };
    let remedy = match dir != meant && matches!(datadir::is_used(meant.as_ref()), Ok(true)) {
        true => {
            "the intended directory holds a node too: stop the node, choose one directory, move the other aside, and overwrite nothing"
        }
        false => {
            "stop the node, move its data to the intended directory if that is empty, and only then correct the variable"
        }
    };
    builder.doubts.extend(flaw.map(|flaw| Doubt {
        cause: format!("{DATA_DIR} {flaw}"),
        remedy,
    }));
    if dir == meant && has_stray_data(meant) {
        builder.doubts.push(Doubt {
            cause: format!("a directory named like {DATA_DIR}, but with quotes, a blank or a line end, holds data that this node does not use"),
            remedy: "stop the node, choose one directory, move the other aside, and overwrite nothing",
        });
    }
    set(&mut builder.data_dir, Some(dir.into()))
}

/// Whether a node has left data under a common misspelling of `dir`, before the variable was corrected.
fn has_stray_data(dir: &str) -> bool {
    let spellings = ["", "\"", "'"]
        .map(|quote| ["", " ", "\r", "\n"].map(|end| format!("{quote}{dir}{quote}{end}")));
    let mut others = spellings
        .iter()
        .flatten()
        .filter(|spelling| *spelling != dir);
    others.any(|spelling| matches!(datadir::is_used(spelling.as_ref()), Ok(true)))
}

fn set<T>(option: &mut T, value: T) -> Result<(), ErrorText> {
    *option = value;
    Ok(())
}

/// Applies a `MOSAIK_NO_…` variable. A false value only lifts the builder's ban, so that `offline` still holds.
#[cfg(any(feature = "dht", feature = "lan"))]
fn forbid(option: &mut Option<bool>, text: &str) -> Result<(), ErrorText> {
    let allowed = option.filter(|is_on| *is_on);
    set(option, if is_true(text) { Some(false) } else { allowed })
}

fn word(text: &str, most: usize) -> Result<String, ErrorText> {
    match (1..=most).contains(&plain(text).len()) {
        true => Ok(plain(text).into()),
        false => Err(error_text!("give 1 to {most} bytes")),
    }
}

fn address(text: &str) -> Result<SocketAddr, ErrorText> {
    let remedy = "give an IP address and a port, such as `0.0.0.0:4000`";
    plain(text).parse().map_err(|_| remedy.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the builder and the warnings.
    fn read(
        mut builder: Builder,
        variables: &[(&str, &str)],
    ) -> Result<(Builder, Vec<String>), BuildError> {
        let all: Vec<_> = variables
            .iter()
            .map(|&(name, value)| (name.into(), value.into()))
            .collect();
        read_all(&mut builder, &all).map(|warnings| (builder, warnings))
    }

    fn with(builder: Builder, variables: &[(&str, &str)]) -> Result<Builder, BuildError> {
        read(builder, variables).map(|(builder, _)| builder)
    }

    fn new() -> Builder {
        Builder::new("n".into()).env()
    }

    /// The builder of a program that calls neither `env` nor `no_env`.
    fn without_env() -> Builder {
        let mut builder = new();
        builder.variables = Variables::Protecting;
        builder
    }

    #[track_caller]
    fn check(given: Builder, name: &str, text: &str, expected: Builder) {
        let found = with(given, &[(&format!("MOSAIK_{name}"), text)]).unwrap();
        assert_eq!(format!("{found:?}"), format!("{expected:?}"));
        // `Debug` hides these fields.
        assert_eq!(found.shared_secret, expected.shared_secret);
        assert_eq!(found.also_accepted, expected.also_accepted);
        assert_eq!(found.access_tickets, expected.access_tickets);
    }

    #[test]
    fn variable_replaces_the_builders_value() {
        let [old, v4, v6] =
            ["127.0.0.1:1", "127.0.0.1:2", "[::1]:2"].map(|address| address.parse().unwrap());
        check(new(), "NETWORK", "m", Builder::new("m".into()).env());
        check(
            new().bootstrap(["a:1"]),
            "BOOTSTRAP",
            "b:1, c:1",
            new().bootstrap(["b:1", "c:1"]),
        );
        check(new(), "AWAIT_RESTORE", "1", new().await_restore());
        check(new().await_restore(), "AWAIT_RESTORE", "no", new());
        check(new(), "PUBLIC", "1", new().public());
        check(new().public(), "PUBLIC", "0", new());
        check(new(), "OFFLINE", "1", new().offline());
        check(new().offline(), "OFFLINE", "False", new());
        check(new().offline(), "OFFLINE", "", new().offline());
        check(
            new().shared_secret("a"),
            "SHARED_SECRET",
            "a b,",
            new().shared_secret("a b,"),
        );
        check(
            new(),
            "ALSO_ACCEPT_SECRET",
            "a,b",
            new().also_accept_secret("a,b"),
        );
        check(new().tags(["a"]), "TAGS", "b, c,", new().tags(["b", "c"]));
        check(new().name("a"), "NAME", "b", new().name("b"));
        check(new(), "FOUNDED_BY", "a, b", new().founded_by(["a", "b"]));
        check(new(), "FOUNDED_BY", "", new().founded_by([""; 0]));
        check(new().zone("a"), "ZONE", "b\n", new().zone("b"));
        check(
            new().bind(old),
            "BIND",
            "127.0.0.1:2,[::1]:2",
            new().bind(v4).bind(v6),
        );
        check(
            new(),
            "RELAYS",
            "https://a.example",
            new().relays(["https://a.example"]),
        );
        check(new().data_dir("a"), "DATA_DIR", "b", new().data_dir("b"));
        #[cfg(feature = "http")]
        check(new().http(old), "HTTP", "127.0.0.1:2", new().http(v4));
        #[cfg(feature = "dht")]
        check(new().dht(true), "NO_DHT", "yes", new().dht(false));
        #[cfg(feature = "lan")]
        check(new().lan(false), "NO_LAN", "0", new());
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "s\n").unwrap();
        let path = file.path().to_str().unwrap();
        check(new(), "SHARED_SECRET_FILE", path, new().shared_secret("s"));
        assert!(with(new(), &[(SECRET, "s"), (SECRET_FILE, path)]).is_err());
    }

    #[test]
    fn protecting_variable_applies_without_env() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "s\n").unwrap();
        let path = file.path().to_str().unwrap();
        for (name, text, expected) in [
            (SECRET, "s", without_env().shared_secret("s")),
            (SECRET_FILE, path, without_env().shared_secret("s")),
            (ALSO_ACCEPTED, "s", without_env().also_accept_secret("s")),
            (
                ALSO_ACCEPTED_FILE,
                path,
                without_env().also_accept_secret("s"),
            ),
            (OPERATOR, "s", without_env().operator_secret("s")),
            (OPERATOR_FILE, path, without_env().operator_secret("s")),
            (PUBLIC, "1", without_env().public()),
            (PUBLIC, "0", without_env()),
            (PUBLIC, "", without_env()),
            (OFFLINE, "1", without_env().offline()),
            (DATA_DIR, "d", without_env().data_dir("d")),
        ] {
            // A program that sets the same value gets no warning either.
            for program in [without_env(), expected.clone()] {
                let (found, warnings) = read(program, &[(name, text)]).unwrap();
                assert!(has_same_protection(&found, &expected), "{name}");
                assert!(warnings.is_empty(), "{warnings:?}");
            }
        }
        let rotating = with(without_env(), &[(SECRET, "a"), (ALSO_ACCEPTED, "b")]).unwrap();
        let expected = without_env().shared_secret("a").also_accept_secret("b");
        assert!(has_same_protection(&rotating, &expected));
    }

    /// Checks that the variable changes nothing, and gives one warning that names it and `env()`.
    #[track_caller]
    fn ignored(program: &Builder, name: &str, text: &str) {
        let (found, warnings) = read(program.clone(), &[(name, text)]).unwrap();
        assert_eq!(format!("{found:?}"), format!("{program:?}"));
        assert!(has_same_protection(&found, program), "{name}");
        assert_eq!(warnings.len(), 1, "{name}: {warnings:?}");
        let said = &warnings[0];
        assert!(said.contains(name) && said.contains("`env()`"), "{said}");
        assert!(!said.contains("sesame"), "{said}");
    }

    #[test]
    fn code_wins_without_env_with_a_warning() {
        for (program, name, text) in [
            (without_env().shared_secret("s"), SECRET, "sesame"),
            (without_env().shared_secret("s"), ALSO_ACCEPTED, "sesame"),
            (
                without_env().also_accept_secret("s"),
                ALSO_ACCEPTED,
                "sesame",
            ),
            (without_env().operator_secret("s"), OPERATOR, "sesame"),
            (without_env().data_dir("d"), DATA_DIR, "sesame"),
            (without_env().public(), PUBLIC, "0"),
            (without_env().offline(), OFFLINE, "0"),
        ] {
            ignored(&program, name, text);
        }
    }

    #[test]
    fn other_variable_without_env_only_warns() {
        let others = "NETWORK BOOTSTRAP SECRET_KEY SECRET_KEY_FILE ACCESS_TICKET ACCESS_TICKET_FILE \
                      TAGS NAME FOUNDED_BY ZONE BIND RELAYS AWAIT_RESTORE HTTP";
        for name in others.split(' ') {
            ignored(&without_env(), &format!("MOSAIK_{name}"), "sesame");
        }
        let foreign = [
            ("MOSAIK_GROUP_KEY", "sesame"),
            ("MOSAIK_SIM_SEED", "1"),
            ("MOSAIK_DATA_SERVICE_HOST", "10.0.0.1"),
            ("MOSAIK_DATA_PORT", "udp://10.0.0.1:4000"),
        ];
        let (_, warnings) = read(without_env(), &foreign).unwrap();
        assert!(warnings.is_empty(), "{warnings:?}");
    }

    #[test]
    fn bad_protecting_variable_stops_the_start() {
        for program in [new, without_env] {
            refused(program(), PUBLIC, "sesame", "neither yes nor no");
            refused(program(), DATA_DIR, "", "empty");
            refused(program(), SECRET, "", "empty");
            refused(program(), SECRET, "${sesame}", "placeholder");
            let copied = program().shared_secret("${sesame}");
            refused(copied, SECRET, "${sesame}", "placeholder");
        }
    }

    #[test]
    fn misspelling_stops_only_an_unprotected_node() {
        for program in [new, without_env] {
            for (name, meant, protected) in [
                ("MOSAIK_SECRET", SECRET, program().shared_secret("s")),
                ("MOSAIK_DATA", DATA_DIR, program().data_dir("d")),
                (
                    "MOSAIK_OPERATER_SECRET",
                    OPERATOR,
                    program().operator_secret("s"),
                ),
            ] {
                refused(program(), name, "sesame", meant);
                let (_, warnings) = read(protected, &[(name, "sesame")]).unwrap();
                assert!(warnings[0].contains(name), "{warnings:?}");
                let _ = with(program(), &[(name, "sesame"), (meant, "s")]).unwrap();
            }
        }
    }

    const SPELLINGS: [&str; 8] = [
        "\"_\"",
        "'_'",
        "“_”",
        "_\r",
        "_\n",
        " _\t",
        "\"_\"\r",
        "\u{feff}_",
    ];

    fn spellings(text: &str) -> [String; 8] {
        SPELLINGS.map(|template| template.replace('_', text))
    }

    /// Checks that the variable gives one risk, which names the variable and not the value.
    #[track_caller]
    fn doubted(name: &str, text: &str) -> Builder {
        let builder = with(new(), &[(name, text)]).unwrap();
        let said = format!("{:?}", builder.doubts);
        assert_eq!(builder.doubts.len(), 1, "{name}={text:?}");
        assert!(said.contains(name) && !said.contains("sesame"), "{said}");
        builder
    }

    #[test]
    fn quotes_and_blanks_do_not_change_a_value() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "s\n").unwrap();
        for (name, text) in [
            ("BOOTSTRAP", "a:1,b:1"),
            ("DHT_BOOTSTRAP", "a:1,b:1"),
            ("OFFLINE", "false"),
            ("OFFLINE", ""),
            ("NO_DHT", "0"),
            ("NO_LAN", "no"),
            ("AWAIT_RESTORE", "true"),
            ("SHARED_SECRET_FILE", file.path().to_str().unwrap()),
            ("SECRET_KEY", &"1".repeat(64)),
            ("ACCESS_TICKET", "class=data"),
            ("TAGS", "a,b"),
            ("NAME", "a"),
            ("ZONE", "a"),
            ("FOUNDED_BY", "a,b"),
            ("FOUNDED_BY", ""),
            ("BIND", "127.0.0.1:2,[::1]:2"),
            ("RELAYS", "https://a.example"),
            ("DATA_DIR", "/my data"),
            ("HTTP", ""),
        ] {
            let expected = with(new(), &[(&format!("MOSAIK_{name}"), text)]).unwrap();
            assert!(expected.doubts.is_empty(), "{name}");
            for text in spellings(text) {
                check(new(), name, &text, expected.clone());
            }
        }
        for text in ["\"a\", \"b\"", "'\"a\",\"b\"'", "a\r\nb\r\n"] {
            check(new(), "TAGS", text, new().tags(["a", "b"]));
        }
        check(new(), "TAGS", "a='b'", new().tags(["a='b'"]));
        assert!(doubted("MOSAIK_OFFLINE", "sesame").offline);
    }

    #[cfg(feature = "dht")]
    #[test]
    fn blank_dht_list_does_not_mean_the_public_dht() {
        for blank in spellings("") {
            assert_eq!(
                doubted("MOSAIK_DHT_BOOTSTRAP", &blank).dht_bootstrap,
                Some(Vec::new())
            );
        }
        check(new(), "DHT_BOOTSTRAP", "", new());
    }

    #[test]
    fn comment_in_a_value_is_a_risk() {
        for name in ["TAGS", "FOUNDED_BY", "NAME", "ZONE"] {
            let _ = doubted(&format!("MOSAIK_{name}"), "'sesame' # main");
        }
    }

    #[test]
    fn name_and_secrets_stay_literal_with_a_risk() {
        for text in spellings("sesame")
            .into_iter()
            .chain(["sesame # old", "# old\nsesame", "MOSAIK_X=sesame"].map(Into::into))
        {
            assert_eq!(doubted(NETWORK, &text).network, (&text).into());
            assert_eq!(
                doubted(ALSO_ACCEPTED, &text).also_accepted,
                [SecretText(text.clone())]
            );
            assert_eq!(doubted(SECRET, &text).shared_secret, Some(SecretText(text)));
        }
        let id = crate::NetworkId::random();
        check(new(), "NETWORK", &format!("'{id}'"), Builder::new(id).env());
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_str().unwrap();
        std::fs::write(path, "'sesame'\n").unwrap();
        assert_eq!(
            doubted(SECRET_FILE, path).shared_secret.unwrap().0,
            "'sesame'"
        );
        for blank in spellings("") {
            for name in [SECRET, ALSO_ACCEPTED, DATA_DIR] {
                assert!(with(new(), &[(name, &blank)]).is_err(), "{name}={blank:?}");
            }
            std::fs::write(path, blank).unwrap();
            assert!(with(new(), &[(SECRET_FILE, path)]).is_err());
        }
    }

    #[test]
    fn placeholder_for_a_secret_stops_the_start() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_str().unwrap();
        for gap in ["${sesame}", "'$sesame'", "{{ sesame }}", "<sesame>"] {
            std::fs::write(path, gap).unwrap();
            for name in [SECRET, ALSO_ACCEPTED, OPERATOR, TICKET] {
                refused(new(), name, gap, "placeholder");
                refused(new(), &format!("{name}_FILE"), path, "placeholder");
            }
            // A running network may have this name.
            assert_eq!(doubted(NETWORK, gap).network, gap.into());
        }
    }

    /// Checks that the variable stops the start, with an error that names the variable and not the value.
    #[track_caller]
    fn refused(builder: Builder, name: &str, text: &str, words: &str) {
        let said = with(builder, &[(name, text)]).unwrap_err().to_string();
        assert!(said.contains(name) && said.contains(words), "{said}");
        assert!(!said.contains("sesame"), "{said}");
    }

    #[test]
    fn literal_path_wins_if_it_holds_data() {
        for file in ["network", "secret.key", "groups"] {
            let root = tempfile::tempdir().unwrap();
            let meant = format!("{}/sesame", root.path().display());
            let literal = format!("{meant}\r");
            for dir in [&literal, &meant] {
                std::fs::create_dir(dir).unwrap();
            }
            std::fs::write(format!("{meant}/{file}"), "meant").unwrap();
            check(new(), "DATA_DIR", &literal, new().data_dir(&meant));
            std::fs::write(format!("{literal}/{file}"), "").unwrap();
            let both = doubted(DATA_DIR, &literal);
            assert!(both.doubts[0].remedy.contains("holds a node too"));
            assert_eq!(both.data_dir, Some(literal.into()));
            let corrected = doubted(DATA_DIR, &meant);
            assert!(corrected.doubts[0].cause.contains("does not use"));
            let secret = format!("{meant}/{file} ");
            std::fs::write(&secret, "literal").unwrap();
            check(
                new(),
                "SHARED_SECRET_FILE",
                &secret,
                new().shared_secret("literal"),
            );
        }
        let _ = doubted(DATA_DIR, "~/sesame");
    }

    #[test]
    fn unknown_variable_gets_the_nearest_name() {
        let unknown = |name: &str| variables::unknown(&(name.into(), "udp://sesame".into()));
        for (name, nearest) in [
            ("MOSAIK_SECRET", SECRET),
            ("MOSAIK_SECERT", SECRET),
            ("MOSAIK_NETWORK_SECRET", SECRET),
            ("MOSAIK_ACCEPT_SECRET", ALSO_ACCEPTED),
            ("MOSAIK_SHARED_SECERT", SECRET),
            ("MOSAIK_SHARED_SECRET: sesame", SECRET),
            ("MOSAIK_SECRET_FILE", SECRET_FILE),
            ("MOSAIK_OPERATOR_KEY", OPERATOR),
            ("MOSAIK_DATADIR", DATA_DIR),
            ("MOSAIK_DATA_PATH", DATA_DIR),
            ("MOSAIK_NETWORK_NAME", NETWORK),
            ("\u{feff}MOSAIK_NETWORK", NETWORK),
            ("mosaik_tag", "MOSAIK_TAGS"),
        ] {
            let cause = unknown(name).unwrap().doubt.cause;
            assert!(
                cause.ends_with(nearest) && !cause.contains("sesame"),
                "{cause}"
            );
        }
        let others = "GROUP_KEY SIM_SEED SERVICE_HOST SERVICE_PORT SERVICE_PORT_HTTP PORT PORT_4000_UDP \
                      PORT_4000_TCP_ADDR HTTP_PORT HTTP_SERVICE_HOST";
        let others = others.split(' ').map(|suffix| format!("MOSAIK_{suffix}"));
        for name in others.chain(VARIABLES.iter().map(|&(name, _)| name.into())) {
            assert!(unknown(&name).is_none(), "{name}");
        }
        check(
            new().shared_secret("s"),
            "SECRET",
            "s",
            new().shared_secret("s"),
        );
        for own in ["COLOUR", "SHARD", "FILE", "DATE"] {
            check(new(), own, "red", new());
        }
    }

    #[test]
    fn operator_secret_comes_from_text_or_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "sesame\n").unwrap();
        let both = [
            (OPERATOR, "sesame"),
            (OPERATOR_FILE, file.path().to_str().unwrap()),
        ];
        for variable in both {
            let builder = with(new(), &[variable]).unwrap();
            assert_eq!(&*builder.operator_secret.unwrap().0, "sesame");
        }
        assert!(with(new(), &both).is_err());
    }

    #[test]
    fn each_credential_has_a_file_form() {
        let text = "1".repeat(64);
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, format!("{text}\n")).unwrap();
        let path = file.path().to_str().unwrap();
        for name in ["ALSO_ACCEPT_SECRET", "SECRET_KEY", "ACCESS_TICKET"] {
            let direct = format!("MOSAIK_{name}");
            let by_file = format!("{direct}_FILE");
            let expected = with(new(), &[(&direct, &text)]).unwrap();
            check(new(), &format!("{name}_FILE"), path, expected);
            assert!(with(new(), &[(&direct, &text), (&by_file, path)]).is_err());
        }
    }

    #[cfg(feature = "tdx")]
    #[test]
    fn attested_node_takes_only_addresses_and_labels() {
        use mosaik_net::tickets::tdx::{Attester, QuoteSource};

        struct NoQuotes;

        impl QuoteSource for NoQuotes {
            fn quote(&self, _: &[u8; 64]) -> std::io::Result<Vec<u8>> {
                Err(std::io::ErrorKind::Unsupported.into())
            }
        }

        let guest = |program: Builder| program.attest(Attester::new(NoQuotes)).data_dir("sealed");
        let others = "NETWORK PUBLIC OFFLINE SHARED_SECRET SHARED_SECRET_FILE ALSO_ACCEPT_SECRET \
                      ALSO_ACCEPT_SECRET_FILE OPERATOR_SECRET OPERATOR_SECRET_FILE ACCESS_TICKET \
                      ACCESS_TICKET_FILE FOUNDED_BY DATA_DIR AWAIT_RESTORE";
        for program in [new, without_env] {
            for name in others.split(' ') {
                let name = format!("MOSAIK_{name}");
                refused(guest(program()), &name, "sesame", "attested");
            }
            for name in [KEY, KEY_FILE] {
                refused(guest(program()), name, "sesame", "outside the guest");
            }
        }
        let address = "127.0.0.1:2".parse().unwrap();
        check(
            guest(new()),
            "BIND",
            "127.0.0.1:2",
            guest(new()).bind(address),
        );
        check(
            guest(new()),
            "BOOTSTRAP",
            "a:1",
            guest(new()).bootstrap(["a:1"]),
        );
        check(guest(new()), "NAME", "a", guest(new()).name("a"));
        check(guest(new()), "ZONE", "a", guest(new()).zone("a"));
        check(guest(new()), "TAGS", "a", guest(new()).tags(["a"]));
        check(guest(new()), "ALSO_ACCEPT_SECRET", "", guest(new()));
        ignored(&guest(without_env()), "MOSAIK_NAME", "sesame");
    }

    #[test]
    fn bad_value_is_named_but_not_quoted() {
        let text = format!("{}=", "sesame".repeat(50));
        let names =
            "BOOTSTRAP SHARED_SECRET_FILE SECRET_KEY ACCESS_TICKET NAME ZONE BIND RELAYS HTTP";
        let bad = names
            .split(' ')
            .map(|name| (format!("MOSAIK_{name}"), &*text));
        for (name, text) in bad.chain(NEVER_EMPTY.map(|name| (name.into(), ""))) {
            let error = with(new(), &[(&name, text)]).unwrap_err();
            assert!(error.to_string().contains(&name), "{error}");
            assert!(!format!("{error:?}").contains("sesame"), "{error:?}");
        }
    }
}
