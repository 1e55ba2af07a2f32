//! Discovery configuration.

use std::path::PathBuf;

use mosaik_base::id::PeerAddr;

#[cfg(feature = "dht")]
use super::rendezvous::dht;
use super::{
    proto::entry::{AccessTicket, Body},
    rendezvous::hosts,
};

#[derive(Clone, Debug)]
pub struct Config {
    /// Peers to dial at the start, and again whenever they are not known; default none.
    pub bootstrap: Vec<PeerAddr>,
    /// Whether the bootstrap peers are only hosts of a simulated world, which knows if they have ever run; default false.
    pub lists_simulated_hosts: bool,
    /// Bootstrapping by host name; default off.
    pub hosts: Option<hosts::Config>,
    /// The announced name; default none.
    pub name: Option<String>,
    /// The name of this process if its builder has none.
    pub default_name: String,
    /// Whether the node belongs to a command of the shell; default false.
    pub is_command: bool,
    /// Whether the node stays on its machine, and says how to add machines while it waits for a peer; default false.
    pub hints_at_machines: bool,
    /// Initial tags; default none.
    pub tags: Vec<String>,
    /// Initial access tickets; default none.
    pub tickets: Vec<AccessTicket>,
    /// Whether processes of this user on this host find each other through a directory; default true.
    pub local_rendezvous: bool,
    /// The host-local rendezvous directory. By default `local/places.rs` chooses the directories.
    pub rendezvous_dir: Option<PathBuf>,
    /// Peer lookup in the DHT; default off.
    #[cfg(feature = "dht")]
    pub dht: Option<dht::Config>,
    /// The data directory, in which peers are remembered; default none.
    pub data_dir: Option<PathBuf>,
    /// Keys for LAN announcements; default none, which disables LAN discovery.
    #[cfg(feature = "lan")]
    pub lan: Option<crate::discovery::rendezvous::lan::Keys>,
}

impl Config {
    /// Fills the node's first entry.
    pub(super) fn describe(&self, body: &mut Body) {
        body.tags.extend(self.tags.iter().cloned());
        body.tickets.extend(self.tickets.iter().cloned());
        body.name.clone_from(&self.name);
        body.is_command = self.is_command;
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            bootstrap: Vec::new(),
            lists_simulated_hosts: false,
            hosts: None,
            name: None,
            default_name: String::new(),
            is_command: false,
            hints_at_machines: false,
            tags: Vec::new(),
            tickets: Vec::new(),
            local_rendezvous: true,
            rendezvous_dir: None,
            #[cfg(feature = "dht")]
            dht: None,
            data_dir: None,
            #[cfg(feature = "lan")]
            lan: None,
        }
    }
}
