//! Tests with peers that are faulty or have an unexpected identity.

use std::assert_matches;

use openraft::{
    EmptyNode, RaftNetworkFactory as _, RaftNetworkV2 as _, errors::RPCError, network::RPCOption,
    raft::VoteRequest,
};
use rand::{Rng as _, RngExt as _, SeedableRng as _, rngs::StdRng};

use super::*;
use crate::{
    raft::wire::{Append, Call, Outgoing},
    storage::{Kind, Record, Vote},
};

/// Asks `to` for a pre-vote as `host` would.
pub(super) async fn pre_vote(host: &Host, to: MemberId) -> Result<bool, RPCError<Types>> {
    let mut network = Network::new(NetworkContext {
        backlogs: Default::default(),
        me: host.me,
        connections: host.connections.clone(),
        slots: Slots::default(),
        heartbeat: Arc::default(),
        store: SnapshotStore::memory(GroupId::from_name("asks"), CharterId::from_bytes([0; 16])),
        caution: Arc::default(),
    });
    let mut client = network.new_client(to, &EmptyNode::new()).await;
    let vote = types::raft_vote(Vote {
        term: 100,
        candidate: host.me,
        committed: false,
    });
    let last = types::raft_log_id(LogId {
        term: 100,
        index: 1_000_000,
    });
    let option = RPCOption::new(Duration::from_secs(10));
    let answer = client.pre_vote(VoteRequest::new(vote, Some(last)), option);
    answer.await.map(|answer| answer.vote_granted)
}

#[tokio::test(start_paused = true)]
async fn unreachable_member_grants_no_pre_vote() {
    let world = World::new(Options::default());
    let asks = world.join().await;
    let asked = world.join().await;
    assert_eq!(pre_vote(&asks, asked.me).await, Ok(true));
    let other_boot = MemberId {
        boot: 2,
        ..asked.me
    };
    let unknown = MemberId {
        peer: PeerId::from_bytes([1; 32]),
        boot: 1,
    };
    for nobody in [other_boot, unknown] {
        let refused = pre_vote(&asks, nobody).await;
        assert_matches!(refused, Err(RPCError::Unreachable(_)));
    }
    world.fabric.cut(asks.me.peer, asked.me.peer);
    let lost = pre_vote(&asks, asked.me).await;
    assert!(lost.is_err(), "{lost:?}");
}

fn number(random: &mut StdRng) -> u64 {
    match random.random_range(0..5) {
        0 => random.random(),
        _ => random.random_range(0..12),
    }
}

fn id(random: &mut StdRng) -> Option<LogId> {
    let term = number(random);
    let index = number(random);
    random.random_bool(0.8).then_some(LogId { term, index })
}

fn vote(random: &mut StdRng, from: MemberId) -> Vote {
    let boot = random.random_range(1..3);
    Vote {
        term: number(random),
        candidate: MemberId { boot, ..from },
        committed: random.random_bool(0.7),
    }
}

fn call(random: &mut StdRng, from: MemberId) -> Call {
    let vote = vote(random, from);
    let last = id(random);
    match random.random_range(0..3) {
        0 => Call::Vote {
            vote,
            last,
            transfer: random.random(),
        },
        1 => Call::PreVote { vote, last },
        _ => Call::Transfer {
            vote,
            to: from,
            last,
        },
    }
}

fn append(random: &mut StdRng, from: MemberId) -> Append {
    let record = |random: &mut StdRng| Record {
        id: LogId {
            term: number(random),
            index: 0,
        },
        kind: match random.random_range(0..3) {
            0 => Kind::Blank,
            1 => Kind::Commands { format: 1 },
            _ => Kind::Membership,
        },
        payload: vec![1; random.random_range(0..20)].into(),
    };
    let count = random.random_range(0..4);
    Append {
        vote: vote(random, from),
        prev: id(random),
        committed: id(random),
        suffices: random.random_bool(0.5),
        entries: (0..count).map(|_| record(random)).collect(),
    }
}

/// Generates a frame that is valid or nearly valid.
fn frame(random: &mut StdRng, purpose: Purpose, from: MemberId) -> Vec<u8> {
    let mut frame = if purpose == Purpose::Call {
        wire::encode_frame(&call(random, from), HEADER).unwrap()
    } else {
        let mut out = Outgoing::default();
        out.append(&mut append(random, from)).unwrap();
        out.step().unwrap_or_default().concat()
    };
    if random.random_bool(0.3) {
        let at = random.random_range(0..frame.len());
        frame[at] ^= 1 << random.random_range(0..8);
    }
    frame
}

/// Sends random frames and noise from `from` on every kind of stream.
async fn disturb(from: &Host, hosts: &[Host], seed: u64) {
    let purposes = [
        Purpose::Append,
        Purpose::Heartbeat,
        Purpose::Call,
        Purpose::Snapshot,
    ];
    let mut random = StdRng::seed_from_u64(seed);
    for n in 0..600 {
        let purpose = purposes[n % 4];
        let (mut send, recv) = from.open(hosts[n % 3].me, purpose).await;
        let mut bytes = Vec::new();
        for _ in 0..random.random_range(1..4) {
            if random.random_bool(0.2) {
                let mut noise = vec![0; random.random_range(0..64)];
                random.fill_bytes(&mut noise);
                bytes.extend(noise);
            } else {
                bytes.extend(frame(&mut random, purpose, from.me));
            }
        }
        // The receiver may reset the stream midway.
        drop(send.write_all(&bytes).await);
        rt::sleep(Duration::from_millis(5)).await;
        drop(recv);
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn arbitrary_bytes_do_not_harm_members() {
    for seed in 0..4 {
        let (world, hosts) = World::founded(Options::default(), 3).await;
        // The sender is outside the group, so it only affects code that mistakes it for a member.
        let stranger = world.join().await;
        disturb(&stranger, &hosts, seed).await;
        for host in &hosts {
            let stopped = host.node.status().borrow().stopped.clone();
            assert_eq!(stopped, None, "seed {seed}: {}", host.debug_status());
        }
        world.isolate(&stranger, &hosts, true);
        // Some frames were valid, so some members may follow the stranger in the real leader's
        // term. A new term resolves that.
        let deposed = leader(&hosts).await;
        world.isolate(deposed, &hosts, true);
        for host in hosts.iter().filter(|host| host.me != deposed.me) {
            let elected = |s: &Status| {
                s.leader
                    .is_some_and(|leader| leader != deposed.me && leader != stranger.me)
            };
            host.until(elected).await;
        }
        world.isolate(deposed, &hosts, false);
        let leads = leader(&hosts).await;
        let all = leads.machine.payloads();
        for host in &hosts {
            assert_eq!(host.applied(all.len()).await, all, "seed {seed}");
        }
    }
}
