//! The entries and forwarded calls of a busy group move to TCP.

use std::{fs, net::TcpListener};

use futures::future::join_all;
use mosaik::Network;
use mosaik_tests::{loopback, unique, within};

use super::counter;

/// The number of established connections that were accepted on `ports`.
fn sockets_on(ports: &[u16]) -> usize {
    let table = fs::read_to_string("/proc/net/tcp").unwrap();
    let accepted = table.lines().filter(|line| {
        let fields: Vec<_> = line.split_whitespace().collect();
        let is_on = |port| fields[1].ends_with(&format!(":{port:04X}"));
        fields[3] == "01" && ports.iter().any(is_on)
    });
    accepted.count()
}

#[tokio::test(flavor = "multi_thread")]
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
    // Entries and their answers take two sockets for each follower. A further socket carries forwarded calls.
    within(async {
        while sockets_on(&ports) <= 4 {
            for done in join_all(members.iter().map(|it| it.execute(1))).await {
                done.unwrap();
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
