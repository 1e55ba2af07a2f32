//! Options by which a node is reached from outside its local network.

use std::{ffi::OsStr, net::SocketAddr, path::PathBuf};

use clap::{Arg, Args, Command, Error, builder::TypedValueParser, parser::ValueSource};
use mosaik_base::error_text::ErrorText;
use mosaik_net::transport::parse_relay;

use super::variables::{Credential, literal};
use crate::network::values::read_secret;

#[derive(Debug, Args)]
pub(super) struct Reach {
    /// URL of an iroh relay to use in place of the public ones, such as `https://relay.example`, also with `--offline`; may be
    /// repeated, or separated by commas
    #[arg(long = "relay", value_name = "URL", value_delimiter = ',', value_parser = parse_url)]
    pub(super) relays: Vec<String>,
    /// File with the certificate, in PEM, of a private authority that signs the certificates of relays; may be repeated
    #[arg(long = "relay-authority", value_name = "FILE")]
    pub(super) authorities: Vec<PathBuf>,
    /// URL of an HTTP proxy through which relays are reached. Only the variable may hold a password
    #[arg(long, value_name = "URL", env = "MOSAIK_RELAY_PROXY", hide_env_values = true, value_parser = ProxyUrl)]
    relay_proxy: Option<String>,
    /// File with the URL of the proxy, such as `http://user:password@proxy.example:3128`
    #[arg(long, value_name = "FILE", value_parser = Credential(read_secret))]
    relay_proxy_file: Option<String>,
    /// Address at which others reach this node and that no interface of this machine has, such as that of a published port;
    /// may be repeated. With several networks, each takes the port after that of the one before
    #[arg(long = "external-addr", value_name = "ADDR")]
    pub(super) external: Vec<SocketAddr>,
    /// TCP port on which busy streams are served, for a firewall rule; 0 selects free ports
    #[arg(long, value_name = "PORT", default_value_t = 0)]
    pub(super) tcp_port: u16,
    /// Keep all streams on QUIC
    #[arg(long, conflicts_with = "tcp_port")]
    pub(super) no_tcp: bool,
}

impl Reach {
    pub(super) fn proxy(&self) -> Option<&str> {
        self.relay_proxy_file
            .as_deref()
            .or(self.relay_proxy.as_deref())
    }
}

/// Takes the URL of a proxy. As an argument, which the list of processes shows, the URL must hold no credentials.
#[derive(Clone)]
struct ProxyUrl;

impl TypedValueParser for ProxyUrl {
    type Value = String;

    fn parse_ref(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
    ) -> Result<String, Error> {
        Credential(without_credentials).parse_ref(command, arg, value)
    }

    fn parse_ref_(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
        source: ValueSource,
    ) -> Result<String, Error> {
        match source {
            ValueSource::EnvVariable => Credential(literal).parse_ref_(command, arg, value, source),
            _ => self.parse_ref(command, arg, value),
        }
    }
}

fn without_credentials(url: &str) -> Result<String, ErrorText> {
    if url.contains('@') {
        let remedy =
            "a password is no argument; give `--relay-proxy-file FILE`, or set MOSAIK_RELAY_PROXY";
        return Err(remedy.into());
    }
    Ok(url.into())
}

fn parse_url(text: &str) -> Result<String, ErrorText> {
    match parse_relay(text) {
        Some(url) => Ok(url.to_string()),
        None => Err("give the URL of a relay, such as `https://relay.example`".into()),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        reach: Reach,
    }

    #[test]
    fn relays_and_external_addresses_may_be_repeated() {
        let parse = |args: &[&str]| {
            let parsed = Line::try_parse_from([&["mosaik"], args].concat());
            parsed.map(|command| (command.reach.relays, command.reach.external))
        };
        let args = "--relay https://a.example,http://b.example --relay https://c.example \
                    --external-addr 203.0.113.7:4000 --external-addr [2001:db8::7]:4000";
        let (relays, external) = parse(&args.split(' ').collect::<Vec<_>>()).unwrap();
        let expected = [
            "https://a.example/",
            "http://b.example/",
            "https://c.example/",
        ];
        assert_eq!(relays, expected);
        assert_eq!(external.len(), 2);
        for wrong in [
            "--relay=relay.example",
            "--external-addr=relay.example:4000",
        ] {
            assert_eq!(parse(&[wrong]).unwrap_err().exit_code(), 2, "{wrong}");
        }
    }
}
