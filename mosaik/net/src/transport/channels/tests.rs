//! Tests that channels behave like separate streams, and that they share their writes.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use futures::future::{BoxFuture, join_all};
use mosaik_base::{
    id::GroupId,
    rt::{self, Tasks, simulated},
};

use super::{
    Channels,
    frame::{Frame, MALFORMED},
    table::{CREDIT, MAX_PIECE},
};
use crate::transport::{
    CarrierConfig, CloseCode, Connection, Halves, LinkError, RecvHalf, STREAM_WINDOW, SendHalf,
    connection::SendLayer,
    fixtures::{Node, streams, within},
    memory::{Conditions, Fabric},
    tcp::{TcpCarrier, below, over_faulty_sockets},
};

/// Both ends of a connection with a shared stream.
struct Pair {
    fabric: Fabric,
    connections: [Connection; 2],
    channels: [Channels; 2],
    /// The number of writes of the near end to the shared stream.
    writes: Arc<AtomicUsize>,
    tasks: Tasks,
    _nodes: [Node; 2],
}

impl Pair {
    /// `prepare` may change the ends of the shared stream.
    async fn new(seed: u64, prepare: impl AsyncFnOnce([Halves; 2]) -> [Halves; 2]) -> Self {
        let fabric = Fabric::new(seed);
        let (a, b, out, near, back, far) = streams(CarrierConfig::memory(fabric.clone())).await;
        let ends = [near, far].map(|(send, recv)| (send, (recv, BytesMut::new())));
        let [(send, recv), far] = prepare(ends).await;
        let writes = Arc::<AtomicUsize>::default();
        let counted = SendHalf::Layered(Box::new(Counted(send, writes.clone())));
        let channels = [(&a, &out), (&b, &back)].map(|(node, connection)| {
            Channels::new(connection.clone(), TcpCarrier::new(&node.endpoint, None))
        });
        let tasks = a.tasks.clone();
        channels[0].start((counted, recv), &tasks).unwrap();
        channels[1].start(far, &tasks).unwrap();
        Self {
            fabric,
            connections: [out, back],
            channels,
            writes,
            tasks,
            _nodes: [a, b],
        }
    }

    async fn plain() -> Self {
        Self::new(0, async |ends| ends).await
    }

    /// Opens a channel of the group with this index. Returns the near and the far end.
    async fn open(&self, group: u8) -> [(SendHalf, RecvHalf); 2] {
        let group = GroupId::from_bytes([group; 32]);
        let whole = |(send, recv)| (send, (recv, BytesMut::new()));
        let near = whole(self.connections[0].open_bi().await.unwrap());
        let near = self.channels[0].open(near, group).await.unwrap();
        let far = whole(self.connections[1].accept_bi().await.unwrap());
        let far = self.channels[1].accept(far, group).await.unwrap();
        [near, far].map(|(send, (recv, _))| (send, recv))
    }

    /// Opens a channel, and waits until its first credit has arrived. Returns the direction from near to far.
    async fn open_with_credit(&self, group: u8) -> (SendHalf, RecvHalf) {
        let [(send, mut near_recv), (mut far_send, recv)] = self.open(group).await;
        // This piece follows the credit on the shared stream.
        far_send.write_all(b"x").await.unwrap();
        read_exactly(&mut near_recv, 1).await;
        (send, recv)
    }

    fn writes(&self) -> usize {
        self.writes.load(Ordering::Relaxed)
    }
}

/// Counts the writes to a stream.
struct Counted(SendHalf, Arc<AtomicUsize>);

impl SendLayer for Counted {
    fn write(&mut self, chunks: &mut [Bytes]) -> BoxFuture<'_, Result<(), LinkError>> {
        self.1.fetch_add(1, Ordering::Relaxed);
        let mut chunks = chunks.to_vec();
        Box::pin(async move { self.0.write_chunks(&mut chunks).await })
    }

    fn drive(&mut self) -> Option<BoxFuture<'_, Result<(), LinkError>>> {
        Some(Box::pin(async { Err(self.0.upkeep().await) }))
    }

    fn longest_pause(&self) -> Duration {
        self.0.longest_pause()
    }

    fn finish(&mut self) -> BoxFuture<'_, Result<(), LinkError>> {
        Box::pin(self.0.finish())
    }

    fn reset(&mut self, code: CloseCode) {
        self.0.reset(code);
    }
}

async fn read_exactly(recv: &mut RecvHalf, len: usize) -> BytesMut {
    let mut buffer = BytesMut::with_capacity(len);
    while buffer.len() < len {
        assert_ne!(recv.read_buf(&mut buffer).await.unwrap(), 0);
    }
    buffer
}

/// How the sender ends a direction of a channel.
#[derive(Clone, Copy, Debug, PartialEq)]
enum End {
    Finish,
    Drop,
    Reset,
    /// The receiver stops halfway.
    Stop,
}

/// Sends random bytes in random writes, and compares what arrives with what a plain queue would hold.
async fn check_direction(seed: u64, mut send: SendHalf, mut recv: RecvHalf) {
    let end = [End::Finish, End::Drop, End::Reset, End::Stop][below(4) as usize];
    let first = below(1 << 30) as u32;
    let words = first..first + below(100_000) as u32;
    let data: Bytes = words.flat_map(u32::to_le_bytes).collect();
    let write = async {
        let mut unsent = data.clone();
        while !unsent.is_empty() {
            let chunk = |_| unsent.split_to(unsent.len().min(below(1 << below(16)) as usize));
            let mut chunks: Vec<_> = (0..below(4)).map(chunk).collect();
            if let Err(error) = send.write_chunks(&mut chunks).await {
                assert_eq!(end, End::Stop, "seed {seed}: {error}");
                break;
            }
            if below(4) == 0 {
                rt::sleep(Duration::from_millis(below(200))).await;
            }
        }
        match end {
            End::Finish => send.finish().await.unwrap(),
            End::Reset => send.reset(CloseCode::NoCapacity),
            End::Drop | End::Stop => {}
        }
        drop(send);
    };
    // The reader cancels its reads, and sometimes freezes until its credit is used up.
    let read = async {
        let mut buffer = BytesMut::new();
        loop {
            if end == End::Stop && buffer.len() >= data.len() / 2 {
                recv.stop(CloseCode::Done);
                return (buffer, Ok(()));
            }
            if below(100) == 0 {
                rt::sleep(Duration::from_millis(below(4000))).await;
            }
            buffer.reserve(1 << below(16));
            let patience = Duration::from_millis(1 + below(100));
            match rt::timeout(patience, recv.read_buf(&mut buffer)).await {
                Ok(Ok(0)) => return (buffer, Ok(())),
                Ok(Err(error)) => return (buffer, Err(error)),
                Ok(Ok(_)) | Err(_) => {}
            }
        }
    };
    let ((), (received, result)) = tokio::join!(write, read);
    assert!(data.starts_with(&received), "seed {seed}, {end:?}");
    let expected = match end {
        End::Reset => Err(LinkError::Stream(CloseCode::NoCapacity)),
        End::Finish | End::Drop | End::Stop => Ok(()),
    };
    assert_eq!(result, expected, "seed {seed}, {end:?}");
    if matches!(end, End::Finish | End::Drop) {
        assert_eq!(received.len(), data.len(), "seed {seed}, {end:?}");
    }
}

fn check_against_queues(seed: u64) {
    simulated(seed, async |_| {
        let pair = Pair::new(seed, async |ends| over_faulty_sockets(ends)).await;
        let mut directions = Vec::new();
        for group in 0..4 {
            let [near, far] = pair.open(group).await;
            directions.push(check_direction(seed, near.0, far.1));
            directions.push(check_direction(seed, far.0, near.1));
        }
        pair.fabric.set_conditions(Conditions::wan());
        let done = rt::timeout(Duration::from_secs(3600), join_all(directions)).await;
        assert!(done.is_ok(), "seed {seed} hangs");
        assert!(pair.writes() > 0 && pair.connections[0].is_open());
    });
}

#[test]
fn channels_match_plain_queues_under_faults() {
    (0..3).for_each(check_against_queues);
}

#[test]
#[ignore = "long"]
fn channels_match_plain_queues_with_many_seeds() {
    (3..100).for_each(check_against_queues);
}

#[test]
fn stuck_reader_delays_no_other_channel() {
    simulated(0, async |_| {
        let pair = Pair::plain().await;
        let (mut stuck, mut unread) = pair.open_with_credit(0).await;
        let (mut send, mut recv) = pair.open_with_credit(1).await;
        let mut written = 0;
        let limit = Duration::from_secs(1);
        while let Ok(result) = rt::timeout(limit, stuck.write_all(&[7; 1000])).await {
            result.unwrap();
            written += 1000;
            assert!(written <= CREDIT + u64::from(STREAM_WINDOW));
        }

        // These writes need several times the credit and the window, and all of them stay on the shared stream.
        let before = pair.writes();
        for _ in 0..500 {
            send.write_all(&[1; 1000]).await.unwrap();
            within(read_exactly(&mut recv, 1000)).await;
        }
        assert!(pair.writes() >= before + 500);
        within(read_exactly(&mut unread, written as usize)).await;
    });
}

/// The large transfer needs 16 s, whether it is one write or many small ones.
#[test]
fn transfer_on_slow_link_holds_no_other_channel_back() {
    for write_len in [2_000_000, 1000] {
        simulated(0, async |_| {
            let pair = Pair::plain().await;
            let (mut bulk, mut bulk_recv) = pair.open_with_credit(0).await;
            let (mut send, mut recv) = pair.open_with_credit(1).await;
            pair.fabric.set_conditions(Conditions {
                bandwidth: Some(125_000),
                ..Conditions::lan()
            });
            let transfer = async {
                for chunk in vec![7; 2_000_000].chunks(write_len) {
                    bulk.write_all(chunk).await.unwrap();
                }
            };
            let calls = async {
                for _ in 0..10 {
                    let began = rt::now();
                    send.write_all(b"call").await.unwrap();
                    read_exactly(&mut recv, 4).await;
                    assert!(began.elapsed() < Duration::from_millis(1500));
                    rt::sleep(Duration::from_secs(1)).await;
                }
            };
            tokio::join!(transfer, read_exactly(&mut bulk_recv, 2_000_000), calls);
        });
    }
}

#[test]
fn busy_groups_share_their_writes() {
    simulated(0, async |_| {
        let pair = Pair::plain().await;
        let mut channels = Vec::new();
        for group in 0..50 {
            channels.push(pair.open_with_credit(group).await);
        }
        let calls = pair.tasks.nested();
        for (mut send, mut recv) in channels {
            calls.spawn(async move {
                for _ in 0..20 {
                    send.write_all(b"call").await.unwrap();
                    read_exactly(&mut recv, 4).await;
                }
            });
        }
        within(calls.wait()).await;
        assert!((20..100).contains(&pair.writes()), "{}", pair.writes());
    });
}

/// A write that has reached the stream when `write_all` returns has met no other task.
#[test]
fn lone_caller_writes_without_hand_over() {
    for (groups, least) in [(1, 199), (10, 185)] {
        simulated(0, async |_| {
            let pair = Pair::plain().await;
            let mut channels = Vec::new();
            for group in 0..groups {
                channels.push(pair.open_with_credit(group).await);
            }
            let mut direct = 0;
            for call in 0..200 {
                let (send, recv) = &mut channels[call % usize::from(groups)];
                let before = pair.writes();
                send.write_all(b"call").await.unwrap();
                direct += pair.writes() - before;
                within(read_exactly(recv, 4)).await;
            }
            assert!(direct >= least, "{direct} of {groups} groups");
        });
    }
}

#[test]
fn lost_piece_ends_its_channel() {
    simulated(0, async |_| {
        // The far end reads from a stream on which nothing arrives.
        let mut unread = None;
        let spare = Pair::plain().await;
        let (_silent, silence) = spare.open_with_credit(0).await;
        let pair = Pair::new(0, async |[near, (send, recv)]: [Halves; 2]| {
            unread = Some(recv);
            [near, (send, (silence, BytesMut::new()))]
        })
        .await;
        let (mut send, mut recv) = pair.open_with_credit(0).await;
        send.write_all(b"lost").await.unwrap();
        send.write_all(&[7; MAX_PIECE as usize + 1]).await.unwrap();

        let mut buffer = BytesMut::with_capacity(100);
        let early = rt::timeout(Duration::from_secs(1), recv.read_buf(&mut buffer)).await;
        assert!(early.is_err(), "{early:?}");
        drop(unread);
        send.write_all(b"fails the shared stream").await.unwrap();
        let read = within(recv.read_buf(&mut buffer)).await;
        assert!(matches!(read, Err(LinkError::Connection(_))), "{read:?}");
        assert!(buffer.is_empty());
    });
}

#[test]
fn peer_that_breaks_the_rules_is_disconnected() {
    let piece = |offset, len: u64| {
        let frame = Frame::Data {
            channel: 1,
            offset,
            len,
        };
        [&frame.encode()[..], &vec![0; len as usize]].concat()
    };
    let beyond_credit = (0..CREDIT / MAX_PIECE).flat_map(|at| piece(at * MAX_PIECE, MAX_PIECE));
    let cases = [
        vec![9; Frame::LEN],
        piece(0, 0),
        piece(0, MAX_PIECE + 1),
        piece(u64::MAX, 1),
        beyond_credit.collect(),
    ];
    for bytes in cases {
        simulated(0, async |_| {
            let spare = Pair::plain().await;
            let (mut forger, forged) = spare.open_with_credit(0).await;
            let mut unread = None;
            let pair = Pair::new(0, async |[near, (send, recv)]: [Halves; 2]| {
                unread = Some(recv);
                [near, (send, (forged, BytesMut::new()))]
            })
            .await;
            let _channel = pair.open(0).await;
            forger.write_all(&bytes).await.unwrap();
            let closed = within(pair.connections[0].closed()).await;
            assert_eq!(LinkError::Stream(closed.code), MALFORMED);
            drop(unread);
        });
    }
}
