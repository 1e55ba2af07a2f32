//! A route for tests, whose sockets are pipes that fail on demand.

use std::{
    io,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use bytes::BytesMut;
use mosaik_base::rt::{self, simulated};
use tokio::{
    io::{AsyncReadExt as _, BufReader, duplex},
    sync::{Semaphore, oneshot},
};

use super::{
    Receiver, Sender,
    frame::Offer,
    layer,
    route::{Handshake, Route, Socket},
};
use crate::transport::{
    ADMISSION_TIMEOUT, Halves,
    fixtures::{carriers, streams},
};

/// The fate of one socket.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(
    not(test),
    expect(dead_code, reason = "the crates above only stall sockets")
)]
pub(super) enum Fault {
    None,
    /// A firewall drops the handshake.
    Blocked,
    /// The handshake fails only at the receiver.
    HalfOpen,
    /// The socket closes after this number of data bytes.
    Closes(u64),
    /// Data stops after this number of bytes.
    Stalls(u64),
    /// Confirmations stop after this number of bytes.
    Mutes(u64),
}

#[cfg(test)]
impl Fault {
    pub(super) fn random() -> Self {
        match below(8) {
            0 => Self::None,
            1 => Self::Blocked,
            2 => Self::HalfOpen,
            3 | 4 => Self::Closes(below(30_000)),
            5 | 6 => Self::Stalls(below(30_000)),
            _ => Self::Mutes(below(30)),
        }
    }
}

/// Both ends of a route whose sockets are pipes.
#[derive(Clone)]
pub(super) struct Pipes {
    fault: fn() -> Fault,
    /// One entry per offer. The token of an offer is its index.
    pub(super) listeners: Arc<Mutex<Vec<Option<oneshot::Sender<Socket>>>>>,
    pub(super) sockets: Arc<Semaphore>,
    /// The capacity of each pipe. Random unless it is set.
    pub(super) size: Arc<OnceLock<usize>>,
}

pub(super) const SOCKETS: usize = 100;

impl Pipes {
    pub(super) fn new(fault: fn() -> Fault) -> Self {
        Self {
            fault,
            listeners: Arc::default(),
            size: Arc::default(),
            sockets: Semaphore::new(SOCKETS).into(),
        }
    }

    /// Lets one end of a stream move to these pipes.
    fn carry(&self, (send, recv): Halves) -> Halves {
        let sender = Sender::new(send, Some(Box::new(self.clone())));
        let receiver = Receiver::new(recv, Some(Box::new(self.clone())));
        layer::halves(sender, receiver)
    }
}

impl Route for Pipes {
    fn listen(&self) -> io::Result<Option<(Offer, Handshake)>> {
        let (listener, socket) = oneshot::channel();
        let mut listeners = rt::lock(&self.listeners);
        let offer = Offer {
            addr: ([0; 4], 0).into(),
            token: [listeners.len() as u8; 32],
        };
        listeners.push(Some(listener));
        let handshake = async {
            rt::timeout(ADMISSION_TIMEOUT, socket)
                .await?
                .map_err(io::Error::other)
        };
        Ok(Some((offer, Box::pin(handshake))))
    }

    fn dial(&self, offer: Offer) -> io::Result<Handshake> {
        let fault = (self.fault)();
        let (data, confirmations) = match fault {
            Fault::Blocked => return Ok(Box::pin(std::future::pending())),
            Fault::Closes(len) | Fault::Stalls(len) => (len, u64::MAX),
            Fault::Mutes(len) => (u64::MAX, len),
            Fault::None | Fault::HalfOpen => (u64::MAX, u64::MAX),
        };
        // A short pipe splits even a confirmation.
        let size = *self
            .size
            .get()
            .unwrap_or(&[5, 700, 100_000][below(3) as usize]);
        let [
            (near, (from_near, mut to_near)),
            (far, (from_far, mut to_far)),
        ] = [(); 2].map(|()| {
            let (outer, inner) = duplex(size);
            let _permit = self.sockets.clone().try_acquire_owned().unwrap();
            (
                Socket {
                    stream: Box::pin(BufReader::new(outer)),
                    _permit,
                },
                tokio::io::split(inner),
            )
        });
        rt::spawn_detached(async move {
            let mut from_near = from_near.take(data);
            let mut from_far = from_far.take(confirmations);
            let forth = async {
                tokio::io::copy(&mut from_near, &mut to_far).await?;
                match fault {
                    Fault::Closes(_) => Err::<(), _>(io::Error::other("closed")),
                    _ => std::future::pending().await,
                }
            };
            tokio::try_join!(forth, tokio::io::copy(&mut from_far, &mut to_near)).unwrap_err();
        });
        let listener = rt::lock(&self.listeners)[usize::from(offer.token[0])].take();
        if listener.unwrap().send(near).is_err() || matches!(fault, Fault::HalfOpen) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        Ok(Box::pin(async { Ok(far) }))
    }

    fn rtt(&self) -> Duration {
        Duration::ZERO
    }
}

pub(in crate::transport) fn below(limit: u64) -> u64 {
    rt::random_u64() % limit
}

/// Lets both ends of a stream move to sockets that fail at random.
#[cfg(test)]
pub(in crate::transport) fn over_faulty_sockets(ends: [Halves; 2]) -> [Halves; 2] {
    let pipes = Pipes::new(Fault::random);
    ends.map(|end| pipes.carry(end))
}

/// Runs `scenario` in virtual time with both ends of a stream, whose sockets all stall after 200 bytes.
pub fn with_stalling_sockets(scenario: impl AsyncFnOnce(Halves, Halves)) {
    simulated(0, async |_| {
        let [memory, _] = carriers();
        let (_a, _b, _out, near, _back, far) = streams(memory).await;
        let pipes = Pipes::new(|| Fault::Stalls(200));
        let [near, far] =
            [near, far].map(|(send, recv)| pipes.carry((send, (recv, BytesMut::new()))));
        Box::pin(scenario(near, far)).await;
        // Each direction makes a second offer only after its first socket has stalled.
        assert!(rt::lock(&pipes.listeners).len() >= 4);
    });
}
