//! openraft's queues: Tokio's channels, with each message in a box.
//!
//! A Tokio channel holds at least 32 slots even while it is empty, and openraft's messages take some 200 bytes.
//!
//! Gain in `bench idle`, row "memory of one more": the empty channels of a group take under 5 KiB with the boxes, and
//! 23 KiB without (heaptrack).

use std::ops::RangeInclusive;

use futures::{FutureExt as _, TryFutureExt as _};
use openraft::{
    OptionalSend,
    rt::{Mpsc, MpscReceiver, MpscSender, MpscWeakSender, SendError, TryRecvError},
};
use tokio::sync::{Semaphore, mpsc};

#[derive(Debug)]
pub(crate) struct Queues;

impl Mpsc for Queues {
    type Sender<T: OptionalSend> = mpsc::Sender<Box<T>>;
    type Receiver<T: OptionalSend> = Receiver<T>;
    type WeakSender<T: OptionalSend> = mpsc::WeakSender<Box<T>>;

    fn channel<T: OptionalSend>(capacity: usize) -> (Self::Sender<T>, Receiver<T>) {
        let (sender, receiver) = mpsc::channel(capacity);
        (sender, Receiver(receiver))
    }

    fn buffer_size_range() -> RangeInclusive<usize> {
        1..=Semaphore::MAX_PERMITS
    }
}

impl<T: OptionalSend> MpscSender<Queues, T> for mpsc::Sender<Box<T>> {
    fn send(&self, message: T) -> impl Future<Output = Result<(), SendError<T>>> + OptionalSend {
        self.send(Box::new(message))
            .map_err(|unsent| SendError(*unsent.0))
    }

    fn downgrade(&self) -> mpsc::WeakSender<Box<T>> {
        self.downgrade()
    }
}

impl<T: OptionalSend> MpscWeakSender<Queues, T> for mpsc::WeakSender<Box<T>> {
    fn upgrade(&self) -> Option<mpsc::Sender<Box<T>>> {
        self.upgrade()
    }
}

#[derive(Debug)]
pub(crate) struct Receiver<T>(mpsc::Receiver<Box<T>>);

impl<T: OptionalSend> MpscReceiver<T> for Receiver<T> {
    fn recv(&mut self) -> impl Future<Output = Option<T>> + OptionalSend {
        self.0.recv().map(|message| Some(*message?))
    }

    fn try_recv(&mut self) -> Result<T, TryRecvError> {
        match self.0.try_recv() {
            Ok(message) => Ok(*message),
            Err(mpsc::error::TryRecvError::Empty) => Err(TryRecvError::Empty),
            Err(mpsc::error::TryRecvError::Disconnected) => Err(TryRecvError::Disconnected),
        }
    }
}
