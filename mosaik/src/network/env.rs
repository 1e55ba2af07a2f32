//! The `MOSAIK_*` variables, which override a builder's options.

use std::{ffi::OsString, net::SocketAddr};

use super::{
    builder::{BuildError, Builder, MAX_NAME},
    values::{PeerList, parse_access_ticket, parse_secret_key, read_secret},
};
use crate::{groups::MAX_ZONE, transport::parse_relay};

/// Sets an option from a variable's text. An error never quotes the text, which may be a misplaced secret.
type Setter = fn(&mut Builder, &str) -> Result<(), String>;

const SECRET: &str = "MOSAIK_SHARED_SECRET";
const SECRET_FILE: &str = "MOSAIK_SHARED_SECRET_FILE";
/// An empty value is an empty list, with which the node founds nothing.
const FOUNDED_BY: &str = "MOSAIK_FOUNDED_BY";

/// The variables that must not be empty. A gap in a template would else open the network, or lose the data.
const NEVER_EMPTY: [&str; 6] = [
    "MOSAIK_NETWORK",
    SECRET,
    SECRET_FILE,
    "MOSAIK_SECRET_KEY",
    "MOSAIK_DATA_DIR",
    "MOSAIK_RELAYS",
];

const VARIABLES: &[(&str, Setter)] = &[
    ("MOSAIK_NETWORK", |it, text| {
        set(&mut it.network, text.into())
    }),
    ("MOSAIK_BOOTSTRAP", |it, text| {
        let remedy = "give tickets, ids, `id@ip:port` or `name:port`, separated by commas";
        let PeerList(peers) = text.parse().map_err(|_| remedy)?;
        set(&mut it.bootstrap, peers.iter().map(Into::into).collect())
    }),
    ("MOSAIK_OFFLINE", |it, text| {
        set(&mut it.offline, is_true(text))
    }),
    #[cfg(feature = "dht")]
    ("MOSAIK_NO_DHT", |it, text| forbid(&mut it.dht, text)),
    #[cfg(feature = "dht")]
    ("MOSAIK_DHT_BOOTSTRAP", |it, text| {
        set(
            &mut it.dht_bootstrap,
            Some(list(text).map(Into::into).collect()),
        )
    }),
    #[cfg(feature = "lan")]
    ("MOSAIK_NO_LAN", |it, text| forbid(&mut it.lan, text)),
    (SECRET, |it, text| {
        set(&mut it.shared_secret, Some(text.into()))
    }),
    (SECRET_FILE, |it, path| {
        set(&mut it.shared_secret, Some(read_secret(path)?))
    }),
    ("MOSAIK_ALSO_ACCEPT_SECRET", |it, text| {
        set(&mut it.also_accepted, vec![text.into()])
    }),
    ("MOSAIK_SECRET_KEY", |it, text| {
        set(&mut it.key, Some(parse_secret_key(text)?))
    }),
    ("MOSAIK_ACCESS_TICKET", |it, text| {
        set(&mut it.access_tickets, vec![parse_access_ticket(text)?])
    }),
    ("MOSAIK_TAGS", |it, text| {
        set(&mut it.tags, list(text).map(Into::into).collect())
    }),
    ("MOSAIK_NAME", |it, text| {
        set(&mut it.name, Some(word(text, MAX_NAME)?))
    }),
    (FOUNDED_BY, |it, text| {
        let names = list(text).map(|name| word(name, MAX_NAME));
        set(&mut it.founded_by, Some(names.collect::<Result<_, _>>()?))
    }),
    ("MOSAIK_ZONE", |it, text| {
        set(&mut it.zone, Some(word(text, MAX_ZONE)?))
    }),
    ("MOSAIK_BIND", |it, text| {
        let bind = list(text).map(address).collect::<Result<Vec<_>, _>>()?;
        let v4 = bind.iter().filter(|addr| addr.is_ipv4()).count();
        match v4.max(bind.len() - v4) {
            1 => set(&mut it.bind, bind),
            _ => Err("give one address, or one for each IP version".into()),
        }
    }),
    ("MOSAIK_RELAYS", |it, text| {
        match list(text).all(|url| parse_relay(url).is_some()) {
            true => set(&mut it.relays, Some(list(text).map(Into::into).collect())),
            false => Err("give URLs such as `https://relay.example`, separated by commas".into()),
        }
    }),
    ("MOSAIK_DATA_DIR", |it, text| {
        set(&mut it.data_dir, Some(text.into()))
    }),
    ("MOSAIK_AWAIT_RESTORE", |it, text| {
        set(&mut it.awaits_restore, is_true(text))
    }),
    ("MOSAIK_HTTP", |it, text| match cfg!(feature = "http") {
        true => set(&mut it.http, Some(address(text)?)),
        false => Err("build the program with mosaik's feature `http`".into()),
    }),
];

/// Overrides the builder's options with the variables that `var` finds.
pub(super) fn apply(
    builder: &mut Builder,
    var: impl Fn(&str) -> Option<OsString>,
) -> Result<(), BuildError> {
    for &(variable, setter) in VARIABLES {
        let Some(value) = var(variable) else { continue };
        let applied = match value.to_str() {
            None => Err("give text in UTF-8".into()),
            Some("") if NEVER_EMPTY.contains(&variable) => {
                Err("it is empty; give a value, or unset it".into())
            }
            Some("") if variable != FOUNDED_BY => Ok(()),
            Some(_) if variable == SECRET_FILE && var(SECRET).is_some() => {
                Err(format!("{SECRET} is set too; unset one of them"))
            }
            Some(text) => setter(builder, text),
        };
        applied.map_err(|reason| BuildError::Variable { variable, reason })?;
    }
    Ok(())
}

fn set<T>(option: &mut T, value: T) -> Result<(), String> {
    *option = value;
    Ok(())
}

/// Applies a `MOSAIK_NO_…` variable. A false value only lifts the builder's ban, so that `offline` still holds.
#[cfg(any(feature = "dht", feature = "lan"))]
fn forbid(option: &mut Option<bool>, text: &str) -> Result<(), String> {
    let allowed = option.filter(|is_on| *is_on);
    set(option, if is_true(text) { Some(false) } else { allowed })
}

/// Reads a switch as the command's parser does.
fn is_true(text: &str) -> bool {
    !["0", "f", "false", "n", "no", "off"].contains(&&*text.to_lowercase())
}

fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|it| !it.is_empty())
}

fn word(text: &str, most: usize) -> Result<String, String> {
    match (1..=most).contains(&text.trim().len()) {
        true => Ok(text.trim().into()),
        false => Err(format!("give 1 to {most} bytes")),
    }
}

fn address(text: &str) -> Result<SocketAddr, String> {
    let remedy = "give an IP address and a port, such as `0.0.0.0:4000`";
    text.trim().parse().map_err(|_| remedy.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(mut builder: Builder, variables: &[(&str, &str)]) -> Result<Builder, BuildError> {
        let var = |name: &str| Some(variables.iter().find(|it| it.0 == name)?.1.into());
        apply(&mut builder, var).map(|()| builder)
    }

    fn new() -> Builder {
        Builder::new("n".into())
    }

    #[track_caller]
    fn check(given: Builder, name: &str, text: &str, expected: Builder) {
        let found = with(given, &[(&format!("MOSAIK_{name}"), text)]).unwrap();
        assert_eq!(format!("{found:?}"), format!("{expected:?}"));
    }

    #[test]
    fn variable_replaces_the_builders_value() {
        let [old, v4, v6] = ["127.0.0.1:1", "127.0.0.1:2", "[::1]:2"].map(|it| it.parse().unwrap());
        check(new(), "NETWORK", "m", Builder::new("m".into()));
        check(
            new().bootstrap(["a:1"]),
            "BOOTSTRAP",
            "b:1, c:1",
            new().bootstrap(["b:1", "c:1"]),
        );
        check(new(), "AWAIT_RESTORE", "1", new().await_restore());
        check(new().await_restore(), "AWAIT_RESTORE", "no", new());
        check(new(), "OFFLINE", "1", new().offline());
        check(new().offline(), "OFFLINE", "False", new());
        check(new().offline(), "OFFLINE", "", new().offline());
        check(
            new().shared_secret("a"),
            "SHARED_SECRET",
            " b,",
            new().shared_secret(" b,"),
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
