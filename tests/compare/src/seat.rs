//! The configuration of a child process: its system, member index, directory and addresses.

use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::PathBuf,
};

use serde::{Deserialize, Serialize};

use crate::peers::System;

/// Number of members in a cluster.
pub(crate) const MEMBERS: usize = 3;
/// The index of the client process, which follows those of the members.
pub(crate) const CLIENT: usize = MEMBERS;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Seat {
    pub(crate) system: System,
    pub(crate) hosted: Hosted,
    /// The member's index, starting at 0, or [`CLIENT`].
    pub(crate) number: usize,
    /// The cluster's directory, with a subdirectory for each member.
    pub(crate) dir: PathBuf,
    /// The listen addresses of all members.
    pub(crate) addresses: [Addresses; MEMBERS],
}

/// What the members host. The other systems always have one group.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Hosted {
    OneGroup,
    /// A keyed group with this number of keys.
    Keys(u32),
    /// The nodes only discover each other.
    Nothing,
}

/// A member's listen addresses. mosaik needs neither, because its members discover each other.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Addresses {
    pub(crate) clients: SocketAddr,
    pub(crate) members: SocketAddr,
}

impl Seat {
    /// Returns the configurations of all members of a cluster in `dir`.
    pub(crate) fn all(system: System, hosted: Hosted, dir: PathBuf) -> anyhow::Result<Vec<Self>> {
        let addresses = free_addresses()?;
        let seat = |number| Self {
            system,
            hosted,
            number,
            dir: dir.clone(),
            addresses,
        };
        Ok((0..MEMBERS).map(seat).collect())
    }

    pub(crate) fn own_dir(&self) -> PathBuf {
        self.dir.join(self.number.to_string())
    }

    #[cfg(any(test, feature = "bare", feature = "etcd", feature = "hiqlite"))]
    pub(crate) fn own_addresses(&self) -> Addresses {
        self.addresses[self.number]
    }
}

/// Finds unused ports. The ports are distinct because all listeners are open at the same time.
fn free_addresses() -> anyhow::Result<[Addresses; MEMBERS]> {
    let listen = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
    let mut held = vec![];
    for _ in 0..MEMBERS {
        held.push((listen()?, listen()?));
    }
    let addresses = held.iter().map(|(clients, members)| {
        anyhow::Ok(Addresses {
            clients: clients.local_addr()?,
            members: members.local_addr()?,
        })
    });
    let addresses: Vec<_> = addresses.collect::<Result<_, _>>()?;
    let addresses = addresses.try_into();
    Ok(addresses.expect("one address pair per member"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn member_ports_are_distinct() -> anyhow::Result<()> {
        let seats = Seat::all(System::Etcd, Hosted::OneGroup, "somewhere".into())?;
        let addresses = seats.iter().map(Seat::own_addresses);
        let addresses: BTreeSet<_> = addresses
            .flat_map(|own| [own.clients, own.members])
            .collect();
        assert_eq!(addresses.len(), 2 * MEMBERS);
        Ok(())
    }
}
