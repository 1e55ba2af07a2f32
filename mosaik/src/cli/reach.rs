//! Options by which a node is reached from outside its local network.

use std::{net::SocketAddr, path::PathBuf};

use clap::Args;

use crate::transport::parse_relay;

#[derive(Debug, Args)]
pub(super) struct Reach {
    /// URL of an iroh relay to use in place of the public ones, such as `https://relay.example`, also with `--offline`; may be
    /// repeated, or separated by commas
    #[arg(long = "relay", value_name = "URL", value_delimiter = ',', value_parser = parse_url)]
    pub(super) relays: Vec<String>,
    /// File with the certificate, in PEM, of a private authority that signs the certificates of relays; may be repeated
    #[arg(long = "relay-authority", value_name = "FILE")]
    pub(super) authorities: Vec<PathBuf>,
    /// URL of an HTTP proxy through which relays are reached
    #[arg(long, value_name = "URL")]
    pub(super) relay_proxy: Option<String>,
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

fn parse_url(text: &str) -> Result<String, String> {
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
    struct Command {
        #[command(flatten)]
        reach: Reach,
    }

    #[test]
    fn relays_and_external_addresses_may_be_repeated() {
        let parse = |args: &[&str]| {
            let parsed = Command::try_parse_from([&["mosaik"], args].concat());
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
