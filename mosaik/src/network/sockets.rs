//! Persists a node's bound addresses in its data directory.
//!
//! A restarted node reuses its previous ports if they are free. Peers can then find it at its
//! remembered address, even after all nodes were down at once.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    path::Path,
};

use mosaik_base::rt::fs;

/// The file in the data directory, with one socket address per line.
const FILE: &str = "sockets";

/// Reads the addresses of the previous run, skipping damaged lines.
pub(super) fn load(dir: &Path) -> Vec<SocketAddr> {
    let found = fs::read(&dir.join(FILE)).unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            tracing::warn!(%error, "failed to read the previous run's ports");
        }
        Vec::new()
    });
    let text = String::from_utf8_lossy(&found);
    text.lines().filter_map(|line| line.parse().ok()).collect()
}

/// Saves the bound addresses if they changed.
pub(super) fn store(dir: &Path, sockets: &[SocketAddr]) {
    if sockets == load(dir) {
        return;
    }
    let lines: String = sockets.iter().map(|addr| format!("{addr}\n")).collect();
    if let Err(error) = fs::store(dir, &dir.join(FILE), lines.as_bytes()) {
        tracing::warn!(%error, "failed to save the bound ports; they will change after a restart");
    }
}

/// The sets of addresses to try, in order. `bind` holds the configured addresses and `last` the
/// addresses of the previous run.
pub(super) fn choices(bind: &[SocketAddr], last: &[SocketAddr]) -> Vec<Vec<SocketAddr>> {
    let again = |addr: SocketAddr| {
        // A node moves between loopback and all interfaces when its network gains or loses a secret.
        let is_default = |addr: &SocketAddr| addr.ip().is_unspecified() || addr.ip().is_loopback();
        let is_same = |other: &&SocketAddr| {
            let are_defaults = is_default(other) && is_default(&addr);
            other.ip() == addr.ip() || are_defaults && other.is_ipv4() == addr.is_ipv4()
        };
        let port = last.iter().find(is_same).map_or(0, SocketAddr::port);
        SocketAddr::new(addr.ip(), if addr.port() == 0 { port } else { addr.port() })
    };
    let mut choices: Vec<Vec<_>> = Vec::new();
    if bind.is_empty() {
        let v4 = again((Ipv4Addr::UNSPECIFIED, 0).into());
        let v6 = again((Ipv6Addr::UNSPECIFIED, 0).into());
        if (v4.port(), v6.port()) != (0, 0) {
            // The port may be in use for one IP version only, and the machine may lack IPv6.
            let any_v6 = (Ipv6Addr::UNSPECIFIED, 0).into();
            choices.extend([vec![v4, v6], vec![v4, any_v6], vec![v4]]);
        }
    } else {
        choices.push(bind.iter().copied().map(again).collect());
    }
    choices.push(bind.to_vec());
    choices.dedup();
    choices
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addrs(text: &str) -> Vec<SocketAddr> {
        text.split_whitespace()
            .map(|a| a.parse().unwrap())
            .collect()
    }

    #[test]
    fn ports_of_last_run_are_tried_first() {
        let check = |bind: &str, last: &str, expected: &[&str]| {
            let expected: Vec<_> = expected.iter().map(|choice| addrs(choice)).collect();
            assert_eq!(choices(&addrs(bind), &addrs(last)), expected);
        };
        check("", "", &[""]);
        check(
            "",
            "0.0.0.0:7 [::]:8",
            &["0.0.0.0:7 [::]:8", "0.0.0.0:7 [::]:0", "0.0.0.0:7", ""],
        );
        check("", "0.0.0.0:7", &["0.0.0.0:7 [::]:0", "0.0.0.0:7", ""]);
        check("10.0.0.1:0", "10.0.0.1:7", &["10.0.0.1:7", "10.0.0.1:0"]);
        check("", "127.0.0.1:7", &["0.0.0.0:7 [::]:0", "0.0.0.0:7", ""]);
        check(
            "127.0.0.1:0",
            "[::]:8 0.0.0.0:7",
            &["127.0.0.1:7", "127.0.0.1:0"],
        );
        check("10.0.0.1:9", "10.0.0.1:7", &["10.0.0.1:9"]);
        check("10.0.0.1:0", "10.0.0.2:7", &["10.0.0.1:0"]);
    }

    #[test]
    fn damaged_lines_are_skipped() {
        let dir = tempfile::tempdir().unwrap();
        assert!(load(dir.path()).is_empty());
        store(dir.path(), &addrs("0.0.0.0:7 [::]:8"));
        assert_eq!(load(dir.path()), addrs("0.0.0.0:7 [::]:8"));
        std::fs::write(dir.path().join(FILE), b"0.0.0.0:7\n\xff\xff\n[::]:8").unwrap();
        assert_eq!(load(dir.path()), addrs("0.0.0.0:7 [::]:8"));
    }
}
