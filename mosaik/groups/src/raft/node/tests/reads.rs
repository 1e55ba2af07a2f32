//! Tests of the probes that confirm a leader for a read.

use super::{assumptions::roles, *};

const NEAR: Duration = Duration::from_millis(2);
const FAR: Duration = Duration::from_millis(6);

/// Sets the latency between two hosts, in both directions.
fn set_latency(world: &World, [a, b]: [&Host; 2], latency: Duration) {
    world.fabric.delay(a.me.peer, b.me.peer, latency);
    world.fabric.delay(b.me.peer, a.me.peer, latency);
}

fn witness(host: &Host) -> Witness {
    Witness {
        member: host.me,
        vote: host.node.stored_vote().unwrap(),
    }
}

async fn read_time(leads: &Host) -> Duration {
    let began = rt::now();
    leads.node.read_index().await.unwrap();
    began.elapsed()
}

#[tokio::test(start_paused = true)]
async fn reads_probe_only_enough_followers() {
    for (voters, streams) in [(1, 0), (2, 1), (3, 1), (4, 2), (5, 2)] {
        let (_world, hosts) = World::founded(Options::default(), voters).await;
        let (leads, _) = roles(&hosts).await;
        let written = leads.write("x").await.unwrap();
        rt::sleep(Duration::from_secs(1)).await;
        let before = leads.connections.opened();
        for _ in 0..10 {
            assert_eq!(leads.node.probed_index(None).await, Some(written));
        }
        assert_eq!(leads.connections.opened() - before, streams, "{voters}");
    }
}

#[tokio::test(start_paused = true)]
async fn late_follower_delays_one_read_and_is_probed_again_later() {
    let (world, hosts) = World::founded(Options::default(), 3).await;
    let (leads, others) = roles(&hosts).await;
    set_latency(&world, [leads, others[0]], NEAR);
    set_latency(&world, [leads, others[1]], FAR);
    assert_eq!(read_time(leads).await, NEAR * 2);

    world.fabric.cut(leads.me.peer, others[0].me.peer);
    let fallback = read_time(leads).await;
    assert!((FAR * 4..FAR * 8).contains(&fallback), "{fallback:?}");
    assert_eq!(read_time(leads).await, FAR * 2);

    world.fabric.heal(leads.me.peer, others[0].me.peer);
    let nearer = async { while read_time(leads).await > NEAR * 2 {} };
    rt::timeout(Duration::from_secs(2), nearer).await.unwrap();
}

/// The answer to the first probe has left the follower before the second read began, so it proves nothing about that read.
#[tokio::test(start_paused = true)]
async fn answer_confirms_no_later_read() {
    let (world, hosts) = World::founded(Options::default(), 2).await;
    let (leads, others) = roles(&hosts).await;
    set_latency(&world, [leads, others[0]], FAR);
    let later = async {
        rt::sleep(FAR + NEAR).await;
        read_time(leads).await
    };
    assert_eq!(tokio::join!(read_time(leads), later), (FAR * 2, FAR * 2));
}

#[tokio::test(start_paused = true)]
async fn follower_with_later_vote_does_not_confirm() {
    let (world, hosts) = World::founded(Options::default(), 3).await;
    let (old, others) = roles(&hosts).await;
    // A quiesced leader sends no heartbeat, and so does not notice its successor.
    old.node.quiesce();
    world.isolate(old, &hosts, true);
    let is_replaced = |status: &Status| status.leader.is_some_and(|leader| leader != old.me);
    others[0].until(is_replaced).await;
    let new = others[1].until(is_replaced).await.leader;
    let follows = *others.iter().find(|host| Some(host.me) != new).unwrap();
    let new = *others.iter().find(|host| Some(host.me) == new).unwrap();
    set_latency(&world, [old, new], FAR);
    world.fabric.heal(old.me.peer, follows.me.peer);

    assert_eq!(old.node.status().borrow().role, Role::Leader);
    assert_eq!(old.node.probed_index(Some(witness(follows))).await, None);
    assert!(old.node.read_index().await.is_err());
}

#[tokio::test(start_paused = true)]
async fn witness_counts_only_as_voter() {
    let (world, hosts) = World::founded(Options::default(), 3).await;
    let (leads, others) = roles(&hosts).await;
    let written = leads.write("x").await.unwrap();
    let voter = witness(others[0]);
    let stranger = Witness {
        member: MemberId::from(9),
        ..voter
    };
    world.isolate(leads, &hosts, true);
    assert_eq!(leads.node.probed_index(Some(voter)).await, Some(written));
    assert_eq!(leads.node.probed_index(Some(stranger)).await, None);
}

/// The follower's log still has the leader's vote, but the follower may have voted under another charter since.
#[tokio::test(start_paused = true)]
async fn stopped_follower_does_not_confirm() {
    let (_world, hosts) = World::founded(Options::default(), 2).await;
    let (leads, others) = roles(&hosts).await;
    assert!(leads.node.probed_index(None).await.is_some());
    others[0].node.stop().await;
    assert_eq!(others[0].log.vote(), leads.log.vote());
    assert_eq!(leads.node.probed_index(None).await, None);
}

/// The new leader cannot commit, because its only follower takes no entries.
#[tokio::test(start_paused = true)]
async fn leader_is_not_confirmed_before_its_first_commit() {
    let (_world, hosts) = World::founded(Options::default(), 2).await;
    let (old, others) = roles(&hosts).await;
    let new = others[0];
    old.node.close_intake();
    old.node.hand_over(new.me).await.unwrap();
    new.until(|status| status.confirmed.is_some()).await;
    assert_eq!(old.log.vote(), new.log.vote());
    assert_eq!(new.node.probed_index(None).await, None);
    assert_eq!(old.node.probed_index(Some(witness(new))).await, None);
}
