//! The bare program: three servers that only move and sync the bytes of a write, and their client.

use anyhow::bail;
use tokio::{net::TcpListener, sync::Mutex};

use super::Member;
use crate::{
    bare::{
        connection::{Connection, command, connect},
        server,
    },
    endpoint,
    seat::Seat,
};

/// Opens a server's port, and returns the future that serves it. The first server is the leader.
pub(crate) async fn listen_bare(
    seat: &Seat,
) -> anyhow::Result<impl Future<Output = anyhow::Result<()>> + use<>> {
    let mut followers = Vec::new();
    if seat.number == 0 {
        // No server reads the certificate before the client connects.
        endpoint::prepare(&seat.dir)?;
        followers.extend(seat.addresses[1..].iter().map(|follower| follower.members));
    }
    let listener = TcpListener::bind(seat.own_addresses().members).await?;
    let dir = seat.dir.clone();
    Ok(async move { server::serve(&dir, listener, &followers).await })
}

/// A connection to the leader, which carries one write at a time.
pub(crate) struct BareClient(Mutex<Connection>);

impl BareClient {
    pub(crate) async fn start(seat: &Seat) -> anyhow::Result<Self> {
        let connection = connect(&seat.dir, seat.addresses[0].members).await?;
        Ok(Self(Mutex::new(connection)))
    }
}

impl Member for BareClient {
    async fn write(&self, _caller: usize) -> anyhow::Result<()> {
        let mut connection = self.0.lock().await;
        Ok(command(&mut connection).await?)
    }

    async fn read(&self) -> anyhow::Result<u64> {
        bail!("the bare servers have no readers")
    }

    async fn leads(&self) -> anyhow::Result<bool> {
        Ok(false)
    }
}
