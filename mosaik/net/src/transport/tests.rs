//! Tests for both carriers: framing, admission, close codes and connection pooling.

use std::time::Duration;

use bytes::BytesMut;
use mosaik_base::{
    id::{PeerAddr, PeerId},
    rt::{self},
    wire::{self, PROTOCOL},
};
use tokio::sync::mpsc;

use super::{
    fixtures::{within, *},
    memory::{Conditions, Fabric},
    *,
};

const LIMIT: usize = 1024;

#[tokio::test]
async fn frames_pass_and_end_explicitly() {
    for carrier in carriers() {
        let (_a, _b, _out, near, _back, far) = streams(carrier).await;
        let mut near = Link::<String, u64>::new(near, LIMIT);
        let mut far = Link::<u64, String>::new(far, LIMIT);
        near.tx.send(&"hello".to_string()).await.unwrap();
        assert_eq!(within(far.rx.recv()).await.unwrap().unwrap(), "hello");
        far.tx.send(&7).await.unwrap();
        assert_eq!(within(near.rx.recv()).await.unwrap(), Some(7));
        let (finished, end) = within(async { tokio::join!(near.tx.finish(), far.rx.recv()) }).await;
        assert_eq!((finished, end), (Ok(()), Ok(None)));
        assert_eq!(within(far.rx.recv()).await, Ok(None));
    }
}

#[tokio::test(start_paused = true)]
async fn saturated_route_is_shared_between_streams() {
    const LARGE: usize = 1_000_000;
    let fabric = Fabric::default();
    let carrier = CarrierConfig::memory(fabric.clone());
    let (_a, _b, out, mut near, back, mut far) = streams(carrier).await;
    fabric.set_conditions(Conditions {
        bandwidth: Some(100_000),
        ..Conditions::lan()
    });
    let began = rt::now();
    near.0.write_all(&vec![7; LARGE]).await.unwrap();

    // A stream that is reset gives its share of the route back.
    let (mut other, _unread) = out.open_bi().await.unwrap();
    other.write_all(&vec![8; LARGE]).await.unwrap();
    let _accepted = within(back.accept_bi()).await.unwrap();
    other.reset(CloseCode::Done);
    let mut received = BytesMut::with_capacity(2 * LARGE);
    assert!(within(far.1.read_buf(&mut received)).await.unwrap() > 0);
    assert!(began.elapsed() < Duration::from_millis(100));

    let read = async { while far.1.read_buf(&mut received).await.unwrap() > 0 {} };
    let (finished, ()) = within(async { tokio::join!(near.0.finish(), read) }).await;
    assert_eq!((finished, received.len()), (Ok(()), LARGE));
    let took = began.elapsed();
    assert!((10.0..10.1).contains(&took.as_secs_f64()), "{took:?}");
}

#[tokio::test]
async fn small_frame_keeps_no_read_buffer_alive() {
    for carrier in carriers() {
        let (_a, _b, _out, near, _back, far) = streams(carrier).await;
        let mut near = Link::<u64, u64>::new(near, LIMIT);
        let mut far = Link::<u64, u64>::new(far, LIMIT);
        near.tx.send(&7).await.unwrap();
        let frame = within(far.rx.recv_frame()).await.unwrap().unwrap();
        assert_eq!(frame[..], [7]);
        assert!(frame.is_unique());
    }
}

#[tokio::test]
async fn bad_frames_are_named_errors() {
    let truncated = {
        let mut frame = wire::encode_frame("hello", LIMIT).unwrap();
        frame.pop();
        frame
    };
    let oversized = u32::try_from(LIMIT + 1).unwrap().to_le_bytes().to_vec();
    let garbage = [&3u32.to_le_bytes()[..], &[0xff; 3]].concat();
    for (bytes, expected) in [
        (truncated, "stream ended without its end mark"),
        (oversized, "frame of 1025 bytes is over the limit of 1024"),
        (garbage, "malformed value"),
        (vec![], "stream ended without its end mark"),
    ] {
        for carrier in carriers() {
            let (_a, _b, _out, mut near, _back, far) = streams(carrier).await;
            let mut far = Link::<u64, String>::new(far, LIMIT);
            near.0.write_all(&bytes).await.unwrap();
            drop(near);
            let error = within(far.rx.recv()).await.unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}

#[tokio::test]
async fn close_delivers_code_and_reason() {
    for carrier in carriers() {
        let (_a, _b, out, _near, back, mut far) = streams(carrier).await;
        out.close(CloseCode::ShuttingDown, "good night");
        let closed = within(back.closed()).await;
        assert_eq!(closed.code, CloseCode::ShuttingDown);
        assert_eq!(closed.reason, "good night");
        let error = within(far.1.read_buf(&mut BytesMut::with_capacity(8))).await;
        assert_eq!(error, Err(LinkError::Connection(closed)));
        assert!(!back.is_open() && !out.is_open());
    }
}

#[tokio::test]
async fn received_close_reason_is_sanitized() {
    for carrier in carriers() {
        let (_a, _b, out, _near, back, _far) = streams(carrier).await;
        out.close(CloseCode::ShuttingDown, "good\x1b[2Jnight");
        assert_eq!(within(back.closed()).await.reason, "good\u{fffd}[2Jnight");
    }
}

#[tokio::test]
async fn wrong_network_or_secret_is_refused() {
    for carrier in carriers() {
        let (server, _s) = node(carrier.clone(), "right", Some("secret")).await;
        for (network, secret, code) in [
            ("wrong", Some("secret"), CloseCode::NetworkMismatch),
            ("right", Some("guess"), CloseCode::NotAdmitted),
            ("right", None, CloseCode::NotAdmitted),
        ] {
            let (client, _c) = node(carrier.clone(), network, secret).await;
            let refused = within(client.pool.connect(&server.addr().await)).await;
            match refused {
                Err(ConnectError::Refused { code: got, reason }) => {
                    assert_eq!(got, code);
                    assert!(reason.contains("the same"), "{reason}");
                }
                other => panic!("{other:?}"),
            }
            assert!(server.pool.connections().is_empty());
        }
        let (client, _c) = node(carrier, "right", Some("secret")).await;
        within(client.pool.connect(&server.addr().await))
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn invalid_or_missing_hello_is_refused() {
    let other_version = {
        // The first variant, the magic, then a version that does not exist.
        let mut body = vec![0];
        body.extend_from_slice(b"mosk");
        body.push(99);
        [&u32::try_from(body.len()).unwrap().to_le_bytes()[..], &body].concat()
    };
    let wrong_magic = [&7u32.to_le_bytes()[..], b"\0nope\0\x01"].concat();
    for (bytes, expected) in [
        (b"GET / HTTP/1.1\r\n\r\n".to_vec(), CloseCode::Malformed),
        (wrong_magic, CloseCode::Malformed),
        (other_version, CloseCode::Malformed),
    ] {
        for carrier in carriers() {
            let (server, _s) = node(carrier.clone(), "n", None).await;
            let (client, _c) = node(carrier, "n", None).await;
            let addr = server.addr().await;
            let raw = within(client.endpoint.dial(&addr, Alpn::Streams))
                .await
                .unwrap();
            let (mut send, _recv) = raw.open_bi().await.unwrap();
            send.write_all(&bytes).await.unwrap();
            assert_eq!(within(raw.closed()).await.code, expected);
        }
    }
    for carrier in carriers() {
        let (server, _s) = node(carrier.clone(), "n", None).await;
        let (client, _c) = node(carrier, "n", None).await;
        let addr = server.addr().await;
        let raw = within(client.endpoint.dial(&addr, Alpn::Streams))
            .await
            .unwrap();
        let closed = within(raw.closed()).await;
        assert_eq!(closed.code, CloseCode::TimedOut);
        assert!(closed.reason.contains("no proof"), "{closed}");
        assert!(server.pool.connections().is_empty());
    }
}

#[tokio::test]
async fn failed_admission_reports_peer_and_reason() {
    for carrier in carriers() {
        let (server, _s) = bound(carrier.clone(), "n", Some("secret")).await;
        for (network, secret, silent, expected) in [
            ("m", Some("secret"), false, CloseCode::NetworkMismatch),
            ("n", Some("guess"), false, CloseCode::NotAdmitted),
            ("n", Some("secret"), true, CloseCode::TimedOut),
        ] {
            let (client, _c) = bound(carrier.clone(), network, secret).await;
            let addr = server.addr().await;
            let accepted = async {
                let incoming = server.endpoint.accept().await.unwrap();
                Pool::accept(std::slice::from_ref(&server.pool), incoming).await
            };
            let dialed = async {
                if silent {
                    let raw = client.endpoint.dial(&addr, Alpn::Streams).await.unwrap();
                    return raw.closed().await.code;
                }
                match client.pool.connect(&addr).await {
                    Err(ConnectError::Refused { code, .. }) => code,
                    other => panic!("{other:?}"),
                }
            };
            let both = Box::pin(async { tokio::join!(accepted, dialed) });
            let (refused, reported) = within(both).await;
            assert_eq!(reported, expected);
            let refused = refused.unwrap_err();
            assert_eq!(
                refused.addr.as_ref().map(|addr| addr.peer),
                Some(client.endpoint.peer())
            );
            assert!(
                matches!(&refused.error, ConnectError::Refused { code, .. } if *code == expected),
                "{refused:?}"
            );
        }
    }
}

#[tokio::test]
async fn simultaneous_dials_leave_one_connection() {
    for carrier in carriers() {
        for _ in 0..8 {
            let (a, mut fresh_a) = node(carrier.clone(), "n", None).await;
            let (b, mut fresh_b) = node(carrier.clone(), "n", None).await;
            let addr_a = a.addr().await;
            let addr_b = b.addr().await;
            let (to_b, to_a) =
                within(async { tokio::join!(a.pool.connect(&addr_b), b.pool.connect(&addr_a)) })
                    .await;
            let to_b = to_b.unwrap();
            let to_a = to_a.unwrap();
            assert!(to_b.is_open() && to_a.is_open());
            assert_ne!(to_b.dialed(), to_a.dialed(), "two ends of one connection");
            within(fresh_a.recv()).await.unwrap();
            within(fresh_b.recv()).await.unwrap();
            assert!(fresh_a.try_recv().is_err() && fresh_b.try_recv().is_err());
        }
    }
}

/// A pool for each protocol of `node`.
fn pools(node: &Node) -> (Vec<Pool>, Vec<mpsc::Receiver<Connection>>) {
    let pool = |alpn| Pool::new(node.endpoint.clone(), alpn, node.tasks.clone());
    Alpn::ALL.into_iter().map(pool).unzip()
}

#[tokio::test]
async fn other_protocol_number_is_reported_only_between_members() {
    let [_, quic] = carriers();
    let (server, _s) = bound(quic.clone(), "n", Some("secret")).await;
    server.endpoint.accept_protocol(PROTOCOL + 1);
    let addr = server.addr().await;
    for (network, secret, expected) in [
        ("n", "secret", None),
        ("m", "secret", Some(CloseCode::NetworkMismatch)),
        ("n", "guess", Some(CloseCode::NotAdmitted)),
    ] {
        let (client, _c) = bound(quic.clone(), network, Some(secret)).await;
        let accepted = async {
            let incoming = server.endpoint.accept().await.unwrap();
            Pool::accept(std::slice::from_ref(&server.pool), incoming).await
        };
        let both = async { tokio::join!(accepted, client.pool.connect(&addr)) };
        let (accepted, dialed) = Box::pin(within(both)).await;
        let refused = accepted.unwrap_err();
        assert_eq!(refused.addr, Some(client.addr().await));
        for error in [refused.error, dialed.unwrap_err()] {
            let code = match error {
                ConnectError::OtherProtocol => None,
                ConnectError::Refused { code, .. } => Some(code),
                other => panic!("{other:?}"),
            };
            assert_eq!(code, expected);
        }
        assert!(server.pool.connections().is_empty() && client.pool.connections().is_empty());
    }
}

#[tokio::test]
async fn claim_of_other_protocol_number_needs_a_proof() {
    let [_, quic] = carriers();
    let (server, _s) = bound(quic.clone(), "n", None).await;
    server.endpoint.accept_protocol(PROTOCOL + 1);
    let (client, _c) = bound(quic, "n", None).await;
    let addr = server.addr().await;
    let claim = async {
        let incoming = server.endpoint.accept().await.unwrap();
        let connection = incoming.handshake().await.unwrap();
        let _hello = connection.accept_bi().await.unwrap();
        connection.close(CloseCode::VersionMismatch, "trust me");
    };
    let ((), dialed) = within(async { tokio::join!(claim, client.pool.connect(&addr)) }).await;
    let expected = ConnectError::Refused {
        code: CloseCode::VersionMismatch,
        reason: "trust me".into(),
    };
    assert_eq!(dialed.unwrap_err(), expected);
}

#[tokio::test]
async fn protocols_use_separate_connections() {
    for carrier in carriers() {
        let (a, _) = bound(carrier.clone(), "n", None).await;
        let (b, _) = bound(carrier, "n", None).await;
        let (a_pools, _a_fresh) = pools(&a);
        let (b_pools, mut b_fresh) = pools(&b);
        accept(&b, b_pools);
        let addr = b.addr().await;
        let mut ends = Vec::new();
        for (n, alpn) in Alpn::ALL.into_iter().enumerate() {
            let near = within(a_pools[n].connect(&addr)).await.unwrap();
            let far = within(b_fresh[n].recv()).await.unwrap();
            assert_eq!((near.alpn(), far.alpn()), (alpn, alpn));
            ends.push((near, far));
        }
        assert!(b_fresh.iter_mut().all(|fresh| fresh.try_recv().is_err()));
        while let Some((near, far)) = ends.pop() {
            near.close(CloseCode::Done, "");
            assert_eq!(within(far.closed()).await.code, CloseCode::Done);
            let open = |(near, far): &(Connection, Connection)| near.is_open() && far.is_open();
            assert!(ends.iter().all(open));
        }
    }
}

#[tokio::test]
async fn unserved_protocol_is_refused() {
    for carrier in carriers() {
        let (a, _) = bound(carrier.clone(), "n", None).await;
        let (b, mut fresh) = node(carrier, "n", None).await;
        let addr = b.addr().await;
        for pool in pools(&a).0 {
            match within(pool.connect(&addr)).await {
                Ok(connection) => assert_eq!(connection.alpn(), Alpn::Streams),
                Err(ConnectError::Refused { code, .. }) => {
                    assert_eq!(code, CloseCode::NotServed);
                }
                Err(other) => panic!("{other:?}"),
            }
        }
        assert_eq!(within(fresh.recv()).await.unwrap().alpn(), Alpn::Streams);
        assert!(fresh.try_recv().is_err());
    }
}

/// An address for `peer` that never responds, as long as the returned socket is kept alive.
fn nowhere(peer: PeerId) -> (PeerAddr, std::net::UdpSocket) {
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let addr = socket.local_addr().unwrap();
    (PeerAddr::new(peer).with_ip(addr), socket)
}

#[tokio::test]
async fn stale_dial_picks_up_new_address() {
    for carrier in carriers() {
        let (a, mut fresh) = node(carrier.clone(), "n", None).await;
        let (b, _fresh_b) = node(carrier, "n", None).await;
        let (old, _socket) = nowhere(b.endpoint.peer());
        let new = b.addr().await;
        let (first, second) =
            within(async { tokio::join!(a.pool.connect(&old), a.pool.connect(&new)) }).await;
        let first = first.unwrap();
        let second = second.unwrap();
        assert_eq!(first.stable_id(), second.stable_id());
        assert!(first.is_open());
        within(fresh.recv()).await.unwrap();
        assert!(fresh.try_recv().is_err());
    }
}

#[tokio::test]
async fn stale_dial_ends_on_incoming_connection() {
    for carrier in carriers() {
        for lower in [true, false] {
            let (a, _fresh_a) = node(carrier.clone(), "n", None).await;
            let (b, _fresh_b) = node(carrier.clone(), "n", None).await;
            let swap = (a.endpoint.peer() < b.endpoint.peer()) != lower;
            let (a, b) = if swap { (b, a) } else { (a, b) };
            let (old, _socket) = nowhere(b.endpoint.peer());
            let addr = a.addr().await;
            let (out, back) =
                within(async { tokio::join!(a.pool.connect(&old), b.pool.connect(&addr)) }).await;
            let out = out.unwrap();
            let back = back.unwrap();
            assert!(!out.dialed() && back.dialed());
            out.close(CloseCode::Done, "");
            within(back.closed()).await;
        }
    }
}

#[tokio::test]
async fn two_addresses_yield_one_connection() {
    for carrier in carriers() {
        if let CarrierConfig::Memory { fabric, .. } = &carrier {
            fabric.set_latency(Duration::from_millis(5));
        }
        for _ in 0..8 {
            let (a, _fresh) = node(carrier.clone(), "n", None).await;
            let (b, _fresh_b) = node(carrier.clone(), "n", None).await;
            let addr = b.addr().await;
            let dead = addr.clone().with_ip("127.0.0.1:9".parse().unwrap());
            let (first, second) =
                within(async { tokio::join!(a.pool.connect(&addr), a.pool.connect(&dead)) }).await;
            assert_eq!(
                first.as_ref().unwrap().stable_id(),
                second.unwrap().stable_id()
            );
            // A round trip shows that both ends kept the same connection.
            let mut near = Link::<u64, u64>::open(&first.unwrap(), LIMIT)
                .await
                .unwrap();
            near.tx.send(&7).await.unwrap();
            let back = b.pool.get(&a.endpoint.peer()).unwrap();
            let far = within(back.accept_bi()).await.unwrap();
            let mut far = Link::<u64, u64>::new(far, LIMIT);
            assert_eq!(within(far.rx.recv()).await, Ok(Some(7)));
            far.tx.send(&8).await.unwrap();
            assert_eq!(within(near.rx.recv()).await, Ok(Some(8)));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn queued_dial_does_not_start_admission() {
    let carrier = CarrierConfig::memory(Fabric::default());
    let (a, _fresh) = node(carrier.clone(), "n", None).await;
    let (b, mut fresh_b) = node(carrier, "n", None).await;
    let addr = b.addr().await;
    let turn = tokio::sync::Mutex::new(());
    let held = turn.lock().await;
    let mut dial = std::pin::pin!(a.endpoint.connect(&addr, Alpn::Streams, &turn));
    // Paused time advances only when all tasks are idle, so this waits for quiescence.
    let waits = rt::timeout(Duration::from_secs(1), dial.as_mut()).await;
    assert!(waits.is_err() && b.pool.connections().is_empty());
    drop(held);
    let _connection = within(dial).await.unwrap();
    within(fresh_b.recv()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn full_backlog_delays_new_connection() {
    let carrier = CarrierConfig::memory(Fabric::default());
    let (a, mut fresh) = node(carrier.clone(), "n", None).await;
    let (b, _fresh_b) = node(carrier, "n", None).await;
    let addr = b.addr().await;
    let peer = b.endpoint.peer();
    let mut reported = Vec::new();
    // Fill the backlog.
    while reported.len() < fresh.max_capacity() {
        let connection = within(a.pool.connect(&addr)).await.unwrap();
        reported.push(connection.stable_id());
        connection.close(CloseCode::Done, "");
        b.pool
            .connections()
            .iter()
            .for_each(|c| c.close(CloseCode::Done, ""));
    }
    // Paused time advances only when all tasks are idle, so this waits for quiescence.
    let waits = rt::timeout(Duration::from_secs(1), a.pool.connect(&addr)).await;
    assert!(waits.is_err() && a.pool.get(&peer).is_none());
    assert_eq!(within(fresh.recv()).await.unwrap().stable_id(), reported[0]);
    let connection = within(a.pool.connect(&addr)).await.unwrap();
    assert!(connection.is_open());
}

#[tokio::test]
async fn earlier_incarnation_is_superseded() {
    let carrier = CarrierConfig::memory(Fabric::default());
    let (a, _fresh) = node(carrier.clone(), "n", None).await;
    let (b, _fresh_b) = node(carrier, "n", None).await;
    let first = within(a.pool.connect(&b.addr().await)).await.unwrap();
    a.pool.supersede(&b.endpoint.peer(), first.boot());
    assert!(first.is_open());
    a.pool.supersede(&b.endpoint.peer(), first.boot() ^ 1);
    within(first.closed()).await;
    let second = within(a.pool.connect(&b.addr().await)).await.unwrap();
    assert_ne!(first.stable_id(), second.stable_id());
}

#[tokio::test]
async fn close_leaves_no_tasks_or_connections() {
    for carrier in carriers() {
        let (a, _b, _out, _near, back, _far) = streams(carrier).await;
        a.tasks.cancel();
        within(a.tasks.wait()).await;
        within(a.endpoint.close(DEADLINE)).await;
        assert_eq!(a.tasks.len(), 0);
        within(back.closed()).await;
        let addr = a.addr().await;
        assert!(a.pool.connect(&addr).await.is_err());
    }
}
