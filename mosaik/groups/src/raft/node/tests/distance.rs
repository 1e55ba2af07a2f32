//! Tests on links with high latency or low bandwidth.

use mosaik_net::transport::memory::Conditions;

use super::*;

/// Returns each host's term, which reveals leader changes.
fn terms(hosts: &[Host]) -> Vec<u64> {
    let terms = hosts.iter().map(|host| host.node.status().borrow().term);
    terms.collect()
}

/// Writes in bursts and checks that no term changes. Between bursts, only heartbeats maintain
/// leadership.
async fn stays_stable(hosts: &[Host], pause: Duration) {
    let leads = leader(hosts).await;
    let before = terms(hosts);
    for _ in 0..5 {
        rt::sleep(pause).await;
        let writes = (0..200).map(|n| leads.write(vec![n]));
        for outcome in futures::future::join_all(writes).await {
            outcome.unwrap();
        }
        leads.node.read_index().await.unwrap();
    }
    assert_eq!(terms(hosts), before);
    let all = leads.machine.payloads();
    for host in hosts {
        assert_eq!(host.applied(all.len()).await, all);
    }
}

#[tokio::test(start_paused = true)]
async fn high_latency_is_stable_with_scaled_timing() {
    let rtt = Duration::from_millis(600);
    let timing = Timing {
        heartbeat: rtt * 3,
        election_min: rtt * 9,
        election_max: rtt * 15,
    };
    let options = Options {
        timing,
        ..Options::default()
    };
    let (world, hosts) = World::founded(options, 3).await;
    world.fabric.set_latency(rtt / 2);
    rt::sleep(rtt * 15).await;
    stays_stable(&hosts, Duration::from_secs(60)).await;
}

/// A heartbeat takes longer than its interval here.
#[tokio::test(start_paused = true)]
async fn slow_heartbeats_keep_lease() {
    let (world, hosts) = World::founded(Options::default(), 3).await;
    world.fabric.set_latency(Duration::from_millis(50));
    rt::sleep(Duration::from_secs(2)).await;
    stays_stable(&hosts, Duration::from_secs(3)).await;
}

/// The entry's transfer takes longer than the follower's idle timeout.
#[tokio::test(start_paused = true)]
async fn large_entry_replicates_over_slow_link() {
    let timing = Timing {
        heartbeat: Duration::from_millis(300),
        election_min: Duration::from_millis(900),
        election_max: Duration::from_millis(1500),
    };
    let options = Options {
        timing,
        ..Options::default()
    };
    let (world, hosts) = World::founded(options, 3).await;
    let leads = leader(&hosts).await;
    let before = terms(&hosts);
    world.fabric.set_conditions(Conditions {
        latency: Duration::from_millis(5),
        bandwidth: Some(4_000_000),
        ..Conditions::default()
    });
    let began = rt::now();
    leads.write(vec![7; MAX_PAYLOAD]).await.unwrap();
    let took = rt::now() - began;
    let expected = Duration::from_secs(4)..Duration::from_secs(5);
    assert!(expected.contains(&took), "{took:?}");
    assert_eq!(terms(&hosts), before);
}
