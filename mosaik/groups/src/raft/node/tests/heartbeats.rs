//! Tests of a busy leader, whose entries travel over TCP and stand in for its heartbeats.

use bytes::BytesMut;
use futures::future::BoxFuture;
use mosaik_net::transport::{LinkError, RecvLayer};

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// Makes the answers to one member's entries arrive as if over TCP, and withholds the answers of either carrier.
#[derive(Debug, Default)]
pub(super) struct Carriers {
    is_tcp_stalled: watch::Sender<bool>,
    is_udp_blocked: watch::Sender<bool>,
    /// The number of reads from streams of heartbeats.
    heartbeats: AtomicUsize,
}

impl Carriers {
    pub(super) fn carry(self: Arc<Self>, purpose: Purpose, recv: RecvHalf) -> RecvHalf {
        RecvHalf::Layered(Box::new(Carried {
            carriers: self,
            purpose,
            recv,
        }))
    }

    pub(super) fn passes_udp(&self) -> bool {
        !*self.is_udp_blocked.borrow()
    }
}

struct Carried {
    carriers: Arc<Carriers>,
    purpose: Purpose,
    recv: RecvHalf,
}

impl RecvLayer for Carried {
    fn read<'a>(&'a mut self, buffer: &'a mut BytesMut) -> BoxFuture<'a, Result<usize, LinkError>> {
        Box::pin(async move {
            let mut is_held = match self.is_tcp() {
                true => self.carriers.is_tcp_stalled.subscribe(),
                false => self.carriers.is_udp_blocked.subscribe(),
            };
            drop(is_held.wait_for(|is_held| !*is_held).await.unwrap());
            let len = self.recv.read_buf(buffer).await?;
            if self.purpose == Purpose::Heartbeat {
                self.carriers.heartbeats.fetch_add(1, Ordering::Relaxed);
            }
            Ok(len)
        })
    }

    fn pause(&mut self) -> BoxFuture<'_, !> {
        Box::pin(std::future::pending())
    }

    fn is_tcp(&mut self) -> bool {
        self.purpose == Purpose::Append
    }

    fn stop(&mut self, code: CloseCode) {
        self.recv.stop(code);
    }
}

async fn founded() -> (World, Vec<Host>) {
    let options = Options {
        has_tcp: true,
        ..Options::default()
    };
    World::founded(options, 3).await
}

/// Proposes an entry every 10 ms, until `work` completes.
async fn under_load<T>(leads: &Host, work: impl Future<Output = T>) -> T {
    let load = async {
        loop {
            // A leader that is being replaced refuses entries, and the tests check who leads.
            drop(leads.write("load").await);
            rt::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        biased;
        done = work => done,
        () = load => unreachable!("the load never ends"),
    }
}

/// Counts the heartbeats that the followers answer in one second.
async fn heartbeats_per_second(leads: &Host) -> usize {
    let heartbeats = &leads.connections.carriers.heartbeats;
    let before = heartbeats.load(Ordering::Relaxed);
    rt::sleep(SECOND).await;
    heartbeats.load(Ordering::Relaxed) - before
}

fn terms(hosts: &[Host]) -> Vec<u64> {
    hosts.iter().map(|host| host.node.term()).collect()
}

#[tokio::test(start_paused = true)]
async fn busy_leader_sends_heartbeats_only_while_member_lacks_entries() {
    let (world, hosts) = founded().await;
    let leads = leader(&hosts).await;
    under_load(leads, rt::sleep(SECOND)).await;
    let before = terms(&hosts);
    assert_eq!(under_load(leads, heartbeats_per_second(leads)).await, 0);
    // Each of two followers gets one in 60 ms.
    assert!(heartbeats_per_second(leads).await >= 30);

    let follows = hosts.iter().find(|host| host.me != leads.me).unwrap();
    world.isolate(follows, &hosts, true);
    assert!(under_load(leads, heartbeats_per_second(leads)).await >= 15);
    assert_eq!(terms(&hosts), before);
}

#[tokio::test(start_paused = true)]
async fn busy_leader_that_only_tcp_reaches_is_replaced() {
    let (_world, hosts) = founded().await;
    let leads = leader(&hosts).await;
    let follows = hosts.iter().find(|host| host.me != leads.me).unwrap();
    under_load(leads, rt::sleep(SECOND)).await;
    leads.connections.carriers.is_udp_blocked.send_replace(true);
    let began = rt::now();
    let is_replaced = |status: &Status| status.leader.is_some_and(|leader| leader != leads.me);
    under_load(leads, follows.until(is_replaced)).await;
    assert!(began.elapsed() < SECOND, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn busy_leader_with_stalled_tcp_keeps_leading() {
    let (_world, hosts) = founded().await;
    let leads = leader(&hosts).await;
    let is_stalled = &leads.connections.carriers.is_tcp_stalled;
    under_load(leads, rt::sleep(SECOND)).await;
    let before = terms(&hosts);
    is_stalled.send_replace(true);
    for _ in 0..3 {
        assert!(under_load(leads, heartbeats_per_second(leads)).await >= 30);
    }
    is_stalled.send_replace(false);
    leads.write("after").await.unwrap();
    assert_eq!(terms(&hosts), before);
}
