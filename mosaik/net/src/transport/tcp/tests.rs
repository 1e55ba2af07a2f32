//! Tests that a byte stream survives every fault of its sockets, and that sockets are authenticated.

use std::{sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use mosaik_base::{
    id::SecretKey,
    rt::{self, simulated},
};
use tokio::io::duplex;
use tokio_rustls::rustls::sign::CertifiedKey;

use super::{
    Receiver, Sender, TcpCarrier,
    frame::{Frame, Offer},
    pipes::{Fault, Pipes, SOCKETS, below},
    schedule::IDLE,
    tls,
};
use crate::transport::{
    CloseCode, LinkError,
    fixtures::{carriers, streams, within},
};

/// Runs `scenario` in virtual time, with a stream of the memory carrier in place of QUIC.
fn with_pipes<T>(
    seed: u64,
    fault: fn() -> Fault,
    scenario: impl AsyncFnOnce(Sender, Receiver, Pipes) -> T,
) -> T {
    simulated(seed, async |_| {
        let [memory, _] = carriers();
        let (_a, _b, _out, near, _back, far) = streams(memory).await;
        let pipes = Pipes::new(fault);
        let sender = Sender::new(near.0, Some(Box::new(pipes.clone())));
        let receiver = Receiver::new((far.1, BytesMut::new()), Some(Box::new(pipes.clone())));
        let done = rt::timeout(
            Duration::from_secs(36_000),
            scenario(sender, receiver, pipes),
        )
        .await;
        done.unwrap_or_else(|_| panic!("seed {seed} hangs"))
    })
}

/// Drives the sender without writing.
async fn rest(sender: &mut Sender, time: Duration) {
    let until = rt::now() + time;
    while let Ok(step) = rt::timeout_at(until, sender.drive()).await {
        step.unwrap();
    }
}

/// Writes `count` single bytes, with a pause of `millis` after each.
async fn trickle(sender: &mut Sender, count: usize, millis: u64) {
    for _ in 0..count {
        sender.write_chunks(&mut vec!["x".into()]).await.unwrap();
        rest(sender, Duration::from_millis(millis)).await;
    }
}

async fn read_all(receiver: &mut Receiver) -> Result<BytesMut, LinkError> {
    let mut buffer = BytesMut::new();
    while receiver.read_buf(&mut buffer).await? > 0 {}
    Ok(buffer)
}

#[test]
#[ignore = "long"]
fn bytes_arrive_once_and_in_order_under_any_fault() {
    let mut fallbacks = 0;
    for seed in 0..60 {
        with_pipes(seed, Fault::random, async |mut sender, mut receiver, _| {
            let data: Bytes = (0..below(60_000) as u32)
                .flat_map(u32::to_le_bytes)
                .collect();
            let write = async {
                let mut unsent = data.clone();
                while !unsent.is_empty() {
                    let mut chunk =
                        |_| unsent.split_to(unsent.len().min(below(1 << below(13)) as usize));
                    let mut chunks = (0..below(4)).map(&mut chunk).collect();
                    let was_tcp = sender.is_tcp();
                    sender.write_chunks(&mut chunks).await.unwrap();
                    rest(&mut sender, Duration::from_millis(below(150))).await;
                    fallbacks += u32::from(was_tcp && !sender.is_tcp());
                }
                sender.finish().await.unwrap();
            };
            // The reader cancels its reads, and sometimes freezes.
            let read = async {
                let mut buffer = BytesMut::new();
                loop {
                    let patience = Duration::from_millis(1 + below(100));
                    let limit = 1 << below(16);
                    match rt::timeout(patience, receiver.read_up_to(&mut buffer, limit))
                        .await
                        .map(Result::unwrap)
                    {
                        Ok(0) => return buffer,
                        Ok(len) => assert!(len <= limit),
                        Err(_) if below(100) == 0 => {
                            rt::sleep(Duration::from_millis(below(4000))).await
                        }
                        _ => {}
                    }
                }
            };
            assert!(tokio::join!(write, read).1 == data, "seed {seed}");
        });
    }
    assert!(fallbacks >= 30, "only {fallbacks} fallbacks were tested");
}

#[test]
fn last_write_to_stalled_socket_arrives_within_a_second() {
    with_pipes(
        0,
        || Fault::Stalls(0),
        async |mut sender, mut receiver, _| {
            let mut buffer = BytesMut::new();
            let write = async {
                trickle(&mut sender, 16, 50).await;
                assert!(sender.is_tcp());
                trickle(&mut sender, 1, 1000).await;
            };
            let read = async {
                while buffer.len() < 17 {
                    receiver.read_buf(&mut buffer).await.unwrap();
                }
            };
            within(Box::pin(async { tokio::join!(write, read) })).await;
            assert!(!sender.is_tcp() && !receiver.is_tcp());
        },
    );
}

#[test]
fn paused_reader_keeps_its_socket_and_does_not_block_finish() {
    with_pipes(
        0,
        || Fault::None,
        async |mut sender, mut receiver, _| {
            tokio::select! {
                biased;
                () = trickle(&mut sender, 32, 10) => {}
                read = read_all(&mut receiver) => panic!("{read:?}"),
            }
            let write = async {
                trickle(&mut sender, 2, 5000).await;
                assert!(sender.is_tcp());
                rt::timeout(Duration::from_secs(1), sender.finish())
                    .await
                    .unwrap()
                    .unwrap();
            };
            tokio::select! {
                biased;
                () = write => {}
                never = receiver.pause() => never,
            }
            assert_eq!(read_all(&mut receiver).await.unwrap(), "xx");
        },
    );
}

/// The data exceeds both the limit of unconfirmed bytes and the window of the QUIC stream.
#[test]
fn large_write_survives_fallback() {
    with_pipes(
        0,
        || Fault::Mutes(16),
        async |mut sender, mut receiver, pipes| {
            pipes.size.set(1 << 16).unwrap();
            let data: Bytes = Vec::from_iter(0..251).repeat(80_000).into();
            let write = async {
                trickle(&mut sender, 17, 1).await;
                assert!(sender.is_tcp());
                sender.write_chunks(&mut vec![data.clone()]).await.unwrap();
                assert!(!sender.is_tcp());
                sender.finish().await.unwrap();
            };
            assert!(tokio::join!(write, read_all(&mut receiver)).1.unwrap()[17..] == data);
        },
    );
}

#[test]
fn only_busy_stream_holds_a_socket() {
    with_pipes(
        0,
        || Fault::None,
        async |mut sender, mut receiver, pipes| {
            let write = async {
                for _ in 0..2 {
                    trickle(&mut sender, 40, IDLE.as_millis() as u64 / 30).await;
                    assert_eq!(pipes.sockets.available_permits(), SOCKETS);
                    trickle(&mut sender, 1000, 100).await;
                    assert!(sender.is_tcp());
                }
                sender.finish().await.unwrap();
            };
            assert_eq!(
                tokio::join!(write, read_all(&mut receiver))
                    .1
                    .unwrap()
                    .len(),
                2080
            );
            assert_eq!(rt::lock(&pipes.listeners).len(), 2);
        },
    );
}

#[test]
fn blocked_offers_back_off_and_delay_no_write() {
    with_pipes(
        0,
        || Fault::Blocked,
        async |mut sender, mut receiver, pipes| {
            let write = async {
                let began = rt::now();
                trickle(&mut sender, 6000, 100).await;
                assert!(rt::now() - began < Duration::from_secs(601));
                sender.finish().await.unwrap();
            };
            assert_eq!(
                tokio::join!(write, read_all(&mut receiver))
                    .1
                    .unwrap()
                    .len(),
                6000
            );
            let offers = rt::lock(&pipes.listeners).len();
            assert!((8..=12).contains(&offers), "{offers} offers");
        },
    );
}

#[test]
fn reset_over_tcp_keeps_its_code() {
    with_pipes(
        0,
        || Fault::None,
        async |mut sender, mut receiver, _| {
            let write = async {
                trickle(&mut sender, 32, 10).await;
                assert!(sender.is_tcp());
                sender.reset(CloseCode::TooSlow);
            };
            assert_eq!(
                tokio::join!(write, read_all(&mut receiver)).1,
                Err(LinkError::Stream(CloseCode::TooSlow))
            );
        },
    );
}

#[tokio::test]
async fn malformed_frames_fail_the_stream() {
    let frames = |frames: &[Frame]| {
        frames
            .iter()
            .flat_map(|frame| frame.encode().unwrap())
            .collect::<Vec<u8>>()
    };
    for bytes in [
        frames(&[Frame::Fallback { confirmed: 0 }]),
        frames(&[Frame::Upgrade, Frame::Fallback { confirmed: 1 }]),
        frames(&[Frame::Upgrade, Frame::Upgrade]),
        frames(&[Frame::Upgrade, Frame::Data { len: u64::MAX }]),
        vec![0; 4],
        vec![0xff; 4],
        vec![1, 0, 0, 0, 99],
    ] {
        let [_, quic] = carriers();
        let (_a, b, _out, mut near, back, far) = streams(quic).await;
        let mut receiver =
            TcpCarrier::new(&b.endpoint, Some(0)).receiver(&back, (far.1, BytesMut::new()));
        near.0.write_all(&bytes).await.unwrap();
        let read = within(read_all(&mut receiver)).await;
        assert!(
            matches!(
                read,
                Err(LinkError::Decode(_) | LinkError::Stream(CloseCode::Malformed))
            ),
            "{bytes:?}: {read:?}"
        );
    }
}

#[tokio::test]
async fn cancelled_write_keeps_only_unwritten_bytes() {
    for carrier in carriers() {
        let (_a, _b, _out, mut near, _back, mut far) = streams(carrier).await;
        let data: Bytes = (0..1_000_000).flat_map(u32::to_le_bytes).collect();
        let mut chunks: Vec<_> = data.chunks(70_001).map(Bytes::copy_from_slice).collect();
        let mut buffer = BytesMut::new();
        let deadline = rt::now() + Duration::from_secs(60);
        while buffer.len() < data.len() && rt::now() < deadline {
            futures::FutureExt::now_or_never(near.0.write_chunks(&mut chunks))
                .transpose()
                .unwrap();
            if let Ok(read) =
                rt::timeout(Duration::from_millis(10), far.1.read_buf(&mut buffer)).await
            {
                read.unwrap();
            }
            buffer.reserve(100_000);
        }
        assert!(buffer == data);
    }
}

#[tokio::test]
async fn tls_accepts_only_expected_keys() {
    let [server, client, stranger] = [(); 3].map(|()| SecretKey::generate());
    let own = |key| tls::certified(key).unwrap();
    // Shows the right public key, but signs with the stranger's key.
    let forged = |key| {
        Arc::new(CertifiedKey::new(
            own(key).cert.clone(),
            own(&stranger).key.clone(),
        ))
    };
    for (listening, dialing, expected) in [
        (own(&server), own(&client), true),
        (own(&stranger), own(&client), false),
        (own(&server), own(&stranger), false),
        (forged(&server), own(&client), false),
        (own(&server), forged(&client), false),
    ] {
        let (near, far) = duplex(65_536);
        let accept = tls::acceptor(listening, client.peer())
            .unwrap()
            .accept(near);
        let connect = tls::connector(dialing, server.peer())
            .unwrap()
            .connect("peer".try_into().unwrap(), far);
        assert_eq!(
            within(async { tokio::try_join!(accept, connect) })
                .await
                .is_ok(),
            expected
        );
    }
}

#[tokio::test]
async fn socket_needs_the_token_and_a_quic_path() {
    let [_, quic] = carriers();
    let (a, b, out, _near, back, _far) = streams(quic).await;
    let [a, b] = [(&a, &out), (&b, &back)].map(|(node, connection)| {
        TcpCarrier::new(&node.endpoint, Some(0))
            .route(connection)
            .unwrap()
    });
    for (listening, dialing, flipped) in [(&a, &b, 0), (&b, &a, 0), (&a, &b, 1)] {
        let (mut offer, accept) = within(async {
            loop {
                match listening.listen().unwrap() {
                    Some(listening) => return listening,
                    None => tokio::task::yield_now().await,
                }
            }
        })
        .await;
        let addr = ([127, 0, 0, 2], offer.addr.port()).into();
        assert!(dialing.dial(Offer { addr, ..offer }).is_err());
        offer.token[0] ^= flipped;
        let (accepted, _dialed) = tokio::join!(accept, dialing.dial(offer).unwrap());
        assert_eq!(accepted.is_ok(), flipped == 0);
    }
}

#[tokio::test]
async fn live_peer_does_not_seem_dead_after_reset() {
    let [_, quic] = carriers();
    let (a, _b, out, _near, _back, _far) = streams(quic).await;
    let route = TcpCarrier::new(&a.endpoint, Some(0)).route(&out).unwrap();
    let watched = rt::timeout(Duration::from_millis(500), out.seems_dead());
    let (watched, ()) = tokio::join!(biased; watched, async { route.note_reset() });
    assert!(watched.is_err());
}
