//! Tears a group of real processes apart, and checks that it keeps what it promises:
//! `cargo run -p mosaik-tests --bin chaos`. Linux only, as root or with unprivileged user namespaces.
//!
//! Five members and a client live in network namespaces of their own, joined by a bridge, and change registers all the
//! while. Leaders are killed, cut off, heard by nobody, deaf or stopped; the network is split; disks fill up; all are
//! killed at once; each is restarted in turn. In the end the history of all that the clients saw has to be
//! linearizable, and every command that was acknowledged has to be applied, none twice; nothing that was begun on the
//! smaller side of a split may have been acknowledged there, and nothing may have failed while each was restarted.
//! Each member also moves money by transactions in a store of collections, which have to be strictly serializable.
//!
//! Once with logs on disk, and at the same time once with logs in memory, which leaves out what those do not survive.
//! `chaos durable` or `chaos volatile` runs one of the two, and names behind that only what is called so. `RUST_LOG` shows
//! what the members log.

mod bank;
mod cluster;
mod member;
mod phases;
mod record;
mod verdict;

use std::env;

use mosaik_tests::namespaces::enter;

/// Set in the namespaces that all this goes on in.
const INSIDE: &str = "MOSAIK_TORN";

fn main() -> anyhow::Result<()> {
    let args: Vec<String> = env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    match args.as_slice() {
        ["member", rest @ ..] => member::run(rest),
        [mode, only @ ..] if env::var_os(INSIDE).is_some() => phases::run(mode, only),
        [] => enter(INSIDE, &[&["durable"], &["volatile"]]),
        one => enter(INSIDE, &[one]),
    }
}
