//! The rights that requests need on a node with an operator's secret.

use mosaik_base::id::GroupId;

/// The peers that may make a request. A peer that has proved the operator's secret may make all requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    /// Each peer with the group's key and tickets.
    Client,
    /// The group's members. This is for *upkeep*, the requests that members send by themselves, such as the result of an effect.
    /// Those must continue while the secret is introduced or replaced.
    Member,
    /// The writers of the given group, which sends to this group through a link, if either group is volatile. Such a link
    /// moves itself when one of its groups has begun empty, and needs no operator for that.
    VolatileLink(GroupId),
    /// Only a peer that has proved the operator's secret.
    Operator,
}

/// A command of the library that not every client may send.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GuardedCommand {
    /// The command's method number.
    pub(crate) number: u64,
    /// Returns the right that a call needs, which may depend on its encoded arguments.
    pub(crate) right: fn(&[u8]) -> Right,
    /// Describes the command for the log, from its encoded arguments. Returns `None` for upkeep and for the holds of backups.
    pub(crate) action: fn(&[u8]) -> Option<String>,
}
