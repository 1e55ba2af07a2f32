//! The entries and the calls of a busy group move to TCP.
//!
//! A stream is busy from eight writes a second of real time. Beside other tests, an unoptimized group on two cores applies only
//! about three commands a second, and rightly stays on QUIC. So `.ci/run` runs these tests alone.

use std::{fs, net::TcpListener};

use futures::future::join_all;
use mosaik::{Group, Network};
use mosaik_tests::{loopback, machines::Counter, offline, unique, within};

use super::three;

/// The writes between two reads of the socket table. Only a busy stream gets a socket, and such a read is slow.
const BURST: usize = 32;

fn counter(network: &Network) -> Group<Counter> {
    network.groups().builder("counter").founders(3).join()
}

/// The number of established connections whose local address fits. The kernel writes that address in hexadecimal.
fn sockets(fits: impl Fn(&str) -> bool) -> usize {
    let table = fs::read_to_string("/proc/net/tcp").unwrap();
    let established = table.lines().filter(|line| {
        let fields: Vec<_> = line.split_whitespace().collect();
        fields[3] == "01" && fits(fields[1])
    });
    established.count()
}

/// The number of established connections that were accepted on `ports`.
fn sockets_on(ports: &[u16]) -> usize {
    sockets(|addr| {
        ports
            .iter()
            .any(|port| addr.ends_with(&format!(":{port:04X}")))
    })
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn group_on_tcp_loses_nothing_when_leader_stops() {
    // These ports are below the range from which the system gives ports to other tests.
    let ports = 10_000 + (std::process::id() % 9000) as u16..20_000;
    let free = ports.filter(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok());
    let (name, ports) = (unique("tcp"), Vec::from_iter(free.take(3)));
    let mut nodes: Vec<Network> = Vec::new();
    for port in &ports {
        let builder = loopback(&name).bootstrap(nodes.iter().map(|it| it.local().addr()));
        nodes.push(builder.tcp_port(*port).build().await.unwrap());
    }
    let mut members: Vec<_> = nodes.iter().map(counter).collect();
    let mut sum = 0;
    // The shared stream to each follower takes a socket in each direction.
    within(async {
        while sockets_on(&ports) < 4 {
            for _ in 0..BURST {
                // Each command of a caller in a follower is a write on all four sockets.
                let follower = members.iter().find(|member| !member.is_leader());
                follower.unwrap().execute(1).await.unwrap();
                sum += 1;
            }
        }
    })
    .await;

    let leader = members.iter().position(|it| it.is_leader()).unwrap_or(0);
    members.remove(leader);
    let writes = join_all(members.iter().map(async |member| {
        for _ in 0..50 {
            member.execute(1).await.unwrap();
        }
    }));
    within(futures::future::join(writes, nodes[leader].shutdown())).await;
    for member in &members {
        assert_eq!(within(member.query(())).await.unwrap(), sum + 100);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn client_on_tcp_loses_nothing_when_leader_stops() {
    let name = unique("tcp-client");
    let nodes = three(&name).await;
    let members = nodes.each_ref().map(counter);
    // An address of its own tells the client's sockets from all others.
    let [.., high, low] = std::process::id().to_be_bytes();
    let ip = [127, 77, high, low];
    let builder = offline(&name).local_rendezvous(false);
    let builder = builder.bootstrap(nodes.iter().map(|it| it.local().addr()));
    let outside = builder.bind((ip, 0).into()).build().await.unwrap();
    let client = outside.groups().connect::<Counter>("counter");
    let own = format!("{:08X}:", u32::from_ne_bytes(ip));
    let mut sum = 0;
    within(async {
        while sockets(|addr| addr.starts_with(&own)) == 0 {
            for _ in 0..BURST {
                client.execute(1).await.unwrap();
                sum += 1;
            }
        }
    })
    .await;

    let leader = members.iter().position(|it| it.is_leader()).unwrap_or(0);
    let writes = async {
        for _ in 0..100 {
            client.execute(1).await.unwrap();
        }
    };
    within(futures::future::join(writes, nodes[leader].shutdown())).await;
    assert_eq!(within(client.query(())).await.unwrap(), sum + 100);
}
