//! Turns streams into channels.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use mosaik_base::{id::GroupId, rt::Tasks};

use super::{frame::MALFORMED, halves::halves, shared::SharedStream};
use crate::transport::{Connection, Halves, Link, LinkError, tcp::TcpCarrier};

/// Largest frame with the number of a channel, in bytes.
const MAX_NUMBER_FRAME: usize = 16;

/// The channels that share one stream of a connection.
///
/// The owner of a channel must await [`SendHalf::upkeep`](crate::transport::SendHalf::upkeep), as for any stream that
/// may move to TCP.
#[derive(Debug)]
pub struct Channels {
    shared: Arc<SharedStream>,
    tcp: TcpCarrier,
    /// The dialer's channels have odd numbers, and the acceptor's have even ones. No number is used twice.
    next_number: AtomicU64,
}

impl Channels {
    /// The shared stream and the channels' own streams get their sockets from `tcp`.
    pub fn new(connection: Connection, tcp: TcpCarrier) -> Self {
        Self {
            next_number: AtomicU64::new(connection.dialed().into()),
            shared: Arc::new(SharedStream::new(connection)),
            tcp,
        }
    }

    /// Makes `stream` the shared stream. The peer must do the same at the same bytes. Until then, each channel
    /// writes to its own stream.
    pub fn start(&self, stream: Halves, tasks: &Tasks) -> Result<(), LinkError> {
        let stream = self.tcp.carry(&self.shared.connection, stream);
        self.shared.start(stream, tasks)
    }

    /// Turns a stream that this end has opened for `group` into a channel. The peer must call
    /// [`accept`](Self::accept) at the same byte.
    pub async fn open(&self, stream: Halves, group: GroupId) -> Result<Halves, LinkError> {
        let number = self.next_number.fetch_add(2, Ordering::Relaxed);
        let mut link = Link::<u64, ()>::resume(stream, MAX_NUMBER_FRAME);
        // The peer may answer as soon as it has the number, so the inbox must exist before.
        self.shared.table().open(number);
        let mut unused = Unused(Some((&*self.shared, number)));
        link.tx.send(&number).await?;
        unused.0 = None;
        Ok(self.wrap(link.into_halves(), number, group))
    }

    /// Turns a stream that the peer has opened for `group` into a channel.
    pub async fn accept(&self, stream: Halves, group: GroupId) -> Result<Halves, LinkError> {
        let mut link = Link::<(), u64>::resume(stream, MAX_NUMBER_FRAME);
        let number = link.rx.answer().await?;
        let is_from_dialer = number % 2 == 1;
        if is_from_dialer == self.shared.connection.dialed() {
            return Err(MALFORMED);
        }
        self.shared.update(|table| table.accept(number))?;
        Ok(self.wrap(link.into_halves(), number, group))
    }

    fn wrap(&self, (send, recv): Halves, number: u64, group: GroupId) -> Halves {
        let sender = self.tcp.sender(&self.shared.connection, send);
        let receiver = self.tcp.receiver(&self.shared.connection, recv);
        halves(&self.shared, number, group, sender, receiver)
    }
}

/// Removes a channel from the table if its opening fails or is cancelled.
struct Unused<'a>(Option<(&'a SharedStream, u64)>);

impl Drop for Unused<'_> {
    fn drop(&mut self) {
        if let Some((shared, number)) = self.0 {
            shared.table().remove_sender(number);
            shared.table().remove_receiver(number);
        }
    }
}
