//! The option `--readable` of the commands that print values.

use clap::{ArgAction, Args};

use super::variables::parse_switch;
use crate::{
    declare::{Described, Description},
    network::Network,
    schema::Dialect,
};

#[derive(Debug, Args)]
pub(super) struct Readable {
    /// Print bytes as `0x…`, and UUIDs, wide integers and IP addresses as text
    #[arg(id = "readable", long = "readable", env = "MOSAIK_READABLE", action = ArgAction::SetTrue, value_parser = parse_switch)]
    pub(super) is_on: bool,
}

impl Readable {
    /// The description with which the datums of a durable topic are printed.
    pub(super) async fn of_topic(&self, network: &Network, topic: &str) -> Description {
        if !self.is_on {
            return Description::default();
        }
        let description = network
            .description_for_output(None, Described::Topic, topic)
            .await;
        description.in_dialect(Dialect::Readable)
    }
}
