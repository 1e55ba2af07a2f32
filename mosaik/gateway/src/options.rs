//! The command line.

use std::{
    collections::HashMap,
    env, fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, anyhow, ensure};
use axum::http::{HeaderValue, Uri, uri::Authority};
use clap::{Arg, Parser, builder::UnknownArgumentValueParser};
use mosaik::{
    __private::{PeerList, is_true, read_secret},
    Builder, Network,
};

use crate::rules::{Rule, Rules};

/// Serves the groups, stores, services and topics of a mosaik network over HTTP and JSON.
///
/// Nothing is exposed without --read, --write or --tokens. The node also reads the variables `MOSAIK_*` of any other node.
#[derive(Debug, Parser)]
#[command(name = "mosaik-gateway", version, args = removed_flags())]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct Options {
    /// The name or the id of the network. MOSAIK_NETWORK does the same, and keeps a random id out of the list of processes
    #[arg(long, value_name = "NAME")]
    network: Option<String>,
    /// Peers to join through; may be repeated, or separated by commas. MOSAIK_BOOTSTRAP does the same
    #[arg(long, value_name = "PEER")]
    bootstrap: Vec<PeerList>,
    /// Open a network that has only a name to anybody who knows that name. MOSAIK_PUBLIC does the same
    #[arg(long)]
    public: bool,
    /// Do not say how to add machines to a network that has only a name
    #[arg(long)]
    one_machine: bool,
    /// Use no DHT and no relay. MOSAIK_OFFLINE does the same
    #[arg(long)]
    offline: bool,
    /// Serve the probes and the metrics on this address. MOSAIK_HTTP does the same
    #[arg(long, value_name = "ADDR")]
    http: Option<SocketAddr>,
    /// The address of the API. Any but a loopback address needs --tokens
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:8700")]
    pub(crate) listen: SocketAddr,
    /// Allow the queries, reads and subscriptions of a name, or of one method or field
    #[arg(long, value_name = "NAME[.PART]", conflicts_with = "tokens")]
    read: Vec<Rule>,
    /// Allow the commands, writes and service calls of a name, or of one method or field
    #[arg(long, value_name = "NAME[.PART]", conflicts_with = "tokens")]
    write: Vec<Rule>,
    /// A JSON file with the bearer tokens and their lists. The gateway reads each change
    #[arg(long, value_name = "FILE")]
    pub(crate) tokens: Option<PathBuf>,
    /// Accept this name in the header Host, besides `localhost` and IP addresses
    #[arg(long = "host", value_name = "NAME", value_parser = parse_host)]
    pub(crate) hosts: Vec<String>,
    /// Accept requests from the web pages of this origin, such as `https://shop.example`
    #[arg(long = "origin", value_name = "ORIGIN", value_parser = parse_origin)]
    pub(crate) origins: Vec<HeaderValue>,
    /// Read the group secret of a group, a store or a durable topic from a file
    #[arg(long = "group-key-file", value_name = "NAME=FILE")]
    key_files: Vec<String>,
    /// The time that a call may take, unless its method declares a timeout
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..))]
    timeout: u16,
    /// The time for which a connection may wait for its next request. Keep it above that of your load balancer
    #[arg(long, value_name = "SECONDS", default_value_t = 75, value_parser = clap::value_parser!(u16).range(1..))]
    idle_timeout: u16,
    /// Append one line of JSON for each request to this file, which may be /dev/stdout
    #[arg(long, value_name = "FILE")]
    pub(crate) access_log: Option<PathBuf>,
    /// Print the OpenAPI document, and exit
    #[arg(long)]
    pub(crate) openapi: bool,
}

/// Rejects each removed flag with an error that names its replacement, because scripts may still pass it.
fn removed_flags() -> [Arg; 2] {
    let removed = |flag: &'static str, tip: &'static str| {
        Arg::new(flag)
            .long(flag)
            .num_args(0..=1)
            .default_missing_value("")
            .value_parser(UnknownArgumentValueParser::suggest(tip))
            .hide(true)
    };
    [
        removed("key-file", "give `--group-key-file NAME=FILE`"),
        removed(
            "quote-wide-integers",
            "remove it, because wide integers are always strings",
        ),
    ]
}

impl Options {
    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout.into())
    }

    pub(crate) fn idle_timeout(&self) -> Duration {
        Duration::from_secs(self.idle_timeout.into())
    }

    /// The lists of a caller without a token.
    pub(crate) fn rules(&self) -> Rules {
        Rules {
            read: self.read.clone(),
            write: self.write.clone(),
        }
    }

    pub(crate) fn check(&self) -> anyhow::Result<()> {
        ensure!(
            self.tokens.is_some() || !self.read.is_empty() || !self.write.is_empty(),
            "nothing is exposed; give --read NAME, --write NAME or --tokens FILE"
        );
        ensure!(
            self.tokens.is_some() || self.listen.ip().is_loopback() || self.openapi,
            "other machines can reach {}, so the gateway needs --tokens FILE",
            self.listen
        );
        for variable in ["MOSAIK_OPERATOR_SECRET", "MOSAIK_OPERATOR_SECRET_FILE"] {
            ensure!(
                env::var_os(variable).is_none(),
                "the gateway must not have the operator's secret; unset {variable}"
            );
        }
        Ok(())
    }

    pub(crate) fn node(&self) -> anyhow::Result<Builder> {
        let peers = PeerList::concat(&self.bootstrap);
        if let Some(network) = &self.network {
            agree("network", "MOSAIK_NETWORK", |text| text == network)?;
        }
        if !self.bootstrap.is_empty() {
            agree("bootstrap", "MOSAIK_BOOTSTRAP", |text| {
                text.parse::<PeerList>().is_ok_and(|listed| listed == peers)
            })?;
        }
        ensure!(
            self.network.is_some() || value_of("MOSAIK_NETWORK").is_some(),
            "name the network with --network or MOSAIK_NETWORK"
        );
        let mut builder = Network::builder(self.network.as_deref().unwrap_or_default())
            .bootstrap(peers.peers())
            .catch_signals(!self.openapi)
            .env();
        if self.public {
            agree("public", "MOSAIK_PUBLIC", is_true)?;
            builder = builder.public();
        }
        if self.one_machine {
            builder = builder.one_machine();
        }
        if self.offline {
            agree("offline", "MOSAIK_OFFLINE", is_true)?;
            builder = builder.offline();
        }
        if let Some(address) = self.http {
            agree("http", "MOSAIK_HTTP", |text| {
                text.parse::<SocketAddr>() == Ok(address)
            })?;
            builder = builder.http(address);
        }
        Ok(builder)
    }

    /// The group secret of each name that has one.
    pub(crate) fn secrets(&self) -> anyhow::Result<HashMap<String, String>> {
        let mut secrets = HashMap::new();
        for given in &self.key_files {
            let (name, file) = given
                .split_once('=')
                .context("--group-key-file takes NAME=FILE")?;
            let secret =
                read_secret(file).map_err(|why| anyhow!("the group secret of `{name}`: {why}"))?;
            let earlier = secrets.insert(name.to_owned(), secret);
            ensure!(earlier.is_none(), "--group-key-file names `{name}` twice");
        }
        Ok(secrets)
    }
}

/// Fails if the variable of a given flag says something else. The builder would prefer the variable, which nobody expects.
fn agree(flag: &str, variable: &str, is_equal: impl FnOnce(&str) -> bool) -> anyhow::Result<()> {
    ensure!(
        value_of(variable).as_deref().is_none_or(is_equal),
        "--{flag} and {variable} differ; give only one of them"
    );
    Ok(())
}

/// An empty variable counts as unset.
fn value_of(variable: &str) -> Option<String> {
    let value = env::var_os(variable).filter(|value| !value.is_empty())?;
    Some(value.to_string_lossy().into_owned())
}

/// Reads a file without the byte order mark that some editors add.
pub(crate) fn read_text(file: &Path) -> anyhow::Result<String> {
    let text = fs::read_to_string(file);
    let text = text.with_context(|| format!("cannot read {}", file.display()))?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

fn parse_host(text: &str) -> Result<String, &'static str> {
    match text.parse::<Authority>() {
        Ok(authority) if authority.host() == text && !text.contains('*') => {
            Ok(text.to_ascii_lowercase())
        }
        _ => Err("give one name without a scheme and a port, such as `api.example`"),
    }
}

/// Returns the origin as a browser sends it.
fn parse_origin(text: &str) -> Result<HeaderValue, &'static str> {
    const WANTED: &str = "give a scheme and a host without a path, such as `http://localhost:8000`";
    let uri: Uri = text.to_ascii_lowercase().parse().map_err(|_| WANTED)?;
    let scheme = uri.scheme_str().ok_or(WANTED)?;
    let authority = uri.authority().ok_or(WANTED)?;
    if !matches!(uri.path(), "/" | "") {
        return Err(WANTED);
    }
    let host = match (scheme, authority.port_u16()) {
        _ if text.contains('*') => return Err(WANTED),
        ("http", Some(80)) | ("https", Some(443)) => authority.host(),
        _ => authority.as_str(),
    };
    format!("{scheme}://{host}").parse().map_err(|_| WANTED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origin_takes_the_form_of_a_browser() {
        for (given, expected) in [
            ("https://Shop.example:443/", Some("https://shop.example")),
            ("http://localhost:8000", Some("http://localhost:8000")),
            ("shop.example", None),
            ("https://shop.example/cart", None),
            ("https://*.example", None),
            ("*", None),
            ("null", None),
        ] {
            let expected = expected.map(HeaderValue::from_static);
            assert_eq!(parse_origin(given).ok(), expected, "{given}");
        }
    }
}
