//! Tests of one replication stream against a scripted follower.

use std::{assert_matches, collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use mosaik_base::{
    id::{MemberId, NetworkId, PeerId, SecretKey},
    rt::{Tasks, watch},
    wire::{MAX_FRAME, encode_frame},
};
use mosaik_net::transport::{
    Alpn, CarrierConfig, Config, Connection, Endpoint, Identity, Pool, memory::Fabric,
    tcp::with_stalling_sockets,
};
use openraft::{
    EmptyNode, Membership as Voters, ServerState, StoredMembership, metrics::RaftServerMetrics,
};

use super::*;
use crate::{proto::membership::Membership, raft::types::Proposal, storage::LogId};

const IDLE_TIMEOUT: Duration = Duration::from_secs(1);
const LATENCY: Duration = Duration::from_millis(1);

const LEADER: MemberId = MemberId {
    peer: PeerId::from_bytes([1; 32]),
    boot: 1,
};

const FOLLOWER: MemberId = MemberId {
    peer: PeerId::from_bytes([2; 32]),
    boot: 1,
};

/// Both ends of a replication stream, and the resources that keep it open.
struct Pair {
    append_stream: AppendStream,
    far: Link<Answer, ()>,
    _kept: (Connection, Connection, Tasks),
}

impl Pair {
    async fn new() -> Self {
        let fabric = Fabric::default();
        fabric.set_latency(LATENCY);
        let tasks = Tasks::new(tracing::Span::none());
        let bind = async || {
            let identity = Identity::new(SecretKey::generate(), NetworkId::from("n"), None);
            let endpoint = Endpoint::bind(Config {
                identity: Arc::new(identity),
                carrier: CarrierConfig::memory(fabric.clone()),
            });
            let endpoint = endpoint.await.unwrap();
            let (pool, fresh) = Pool::new(endpoint.clone(), Alpn::Streams, tasks.clone());
            (endpoint, pool, fresh)
        };
        let (_near, pool, _) = bind().await;
        let (far, far_pool, mut fresh) = bind().await;
        let addr = far.addr();
        tasks.spawn(async move {
            while let Some(incoming) = far.accept().await {
                drop(Pool::accept(std::slice::from_ref(&far_pool), incoming).await);
            }
        });
        let addr = addr.borrow().clone();
        let out = pool.connect(&addr).await.unwrap();
        let back = fresh.recv().await.unwrap();
        // The follower only sees a stream once the first bytes arrive.
        let mut hello = Link::<u8, ()>::open(&out, 8).await.unwrap();
        hello.tx.send(&7).await.unwrap();
        let far = back.accept_bi().await.unwrap();
        let mut far = Link::<Answer, ()>::new(far, MAX_FRAME);
        far.rx.recv_frame().await.unwrap().unwrap();
        let (recv, _) = hello.rx.into_half();
        Self {
            append_stream: AppendStream::new(
                (hello.tx.into_half(), recv),
                FOLLOWER,
                Arc::default(),
            ),
            far,
            _kept: (out, back, tasks),
        }
    }
}

fn id(index: u64) -> LogId {
    LogId { term: 1, index }
}

/// A membership in which the leader and the follower both vote.
fn both() -> Membership {
    Membership {
        log_id: id(1),
        committed: true,
        leaving: None,
        voters: [LEADER, FOLLOWER].into(),
        learners: [].into(),
    }
}

/// The leader's metrics for the given voters.
fn leads(voters: &[MemberId]) -> RaftServerMetrics<Types> {
    let nodes = voters.iter().map(|voter| (*voter, EmptyNode::new()));
    let voters = voters.iter().copied().collect();
    let membership = Voters::new(vec![voters], nodes.collect::<BTreeMap<_, _>>());
    let membership = StoredMembership::new(Some(types::raft_log_id(id(1))), membership.unwrap());
    let membership = Arc::new(membership);
    RaftServerMetrics {
        id: LEADER,
        vote: request(0, 0).vote,
        state: ServerState::Leader,
        current_leader: Some(LEADER),
        last_leader_contact: None,
        membership_config: membership.clone(),
        committed_membership_config: membership,
    }
}

/// A commit notification for all entries up to `index`.
fn commit_notice(index: u64) -> AppendEntriesRequest<Types> {
    let upto = Some(types::raft_log_id(id(index)));
    AppendEntriesRequest {
        prev_log_id: upto,
        entries: Vec::new(),
        leader_commit: upto,
        ..request(0, 0)
    }
}

/// A request that appends one entry of size `bytes` after `index`.
fn request(index: u64, bytes: usize) -> AppendEntriesRequest<Types> {
    let vote = Vote {
        term: 1,
        candidate: LEADER,
        committed: true,
    };
    let payload = Proposal {
        format: 1,
        bytes: Bytes::from(vec![7; bytes]),
    };
    AppendEntriesRequest {
        vote: types::raft_vote(vote),
        prev_log_id: Some(types::raft_log_id(id(index))),
        entries: vec![types::RaftEntry {
            log_id: types::raft_log_id(id(index + 1)),
            payload: openraft::EntryPayload::Normal(payload),
        }],
        leader_commit: None,
    }
}

fn requests(count: u64, bytes: usize) -> impl Stream<Item = AppendEntriesRequest<Types>> + Unpin {
    stream::iter((0..count).map(move |index| request(index, bytes)))
}

fn matched(index: u64) -> AppendResult<Types> {
    Ok(Some(types::raft_log_id(id(index))))
}

/// Collects frames until the stream is idle.
async fn frames(far: &mut Link<Answer, ()>) -> Vec<Append> {
    let mut frames = Vec::new();
    while let Ok(frame) = rt::timeout(IDLE_TIMEOUT / 2, far.rx.recv_frame()).await {
        frames.push(Append::decode(&frame.unwrap().unwrap()).unwrap());
    }
    frames
}

#[tokio::test(start_paused = true)]
async fn silent_follower_fills_window_and_times_out() {
    for (bytes, expected, transfer_secs) in [(100, MAX_IN_FLIGHT, 1), (1024 * 1024, 16, 17)] {
        let mut pair = Pair::new().await;
        let began = rt::now();
        let mut session = session(&mut pair.append_stream, requests(1000, bytes), IDLE_TIMEOUT);
        let (answer, arrived) = tokio::join!(session.next(), frames(&mut pair.far));
        assert_eq!(answer, Some(Err(CallError::Late(IDLE_TIMEOUT))));
        assert_eq!(arrived.len(), expected);
        let took = rt::now() - began;
        let expected = IDLE_TIMEOUT..IDLE_TIMEOUT + Duration::from_secs(transfer_secs);
        assert!(expected.contains(&took), "{took:?}");
        assert_eq!(session.next().await, None);
        drop(session);
        assert!(!pair.append_stream.is_reusable());
    }
}

#[tokio::test(start_paused = true)]
async fn stream_is_reusable_once_fully_answered() {
    let mut pair = Pair::new().await;
    for _ in 0..3 {
        let answered =
            session(&mut pair.append_stream, requests(200, 10), IDLE_TIMEOUT).collect::<Vec<_>>();
        let answers = async {
            for _ in 0..200 {
                pair.far.rx.recv_frame().await.unwrap().unwrap();
                pair.far.tx.send(&Answer::Done).await.unwrap();
            }
        };
        let (answered, ()) = tokio::join!(answered, answers);
        // Some answers are merged into later answers.
        let reported = |index| answered.contains(&Ok(matched(index)));
        let expected = (1..=200).filter(|index| reported(*index));
        let expected: Vec<_> = expected.map(|index| Ok(matched(index))).collect();
        assert_eq!(answered, expected);
        assert_eq!(answered.last(), Some(&Ok(matched(200))));
        assert!(pair.append_stream.is_reusable());
    }
    // The stream is not reusable after a session is dropped midway.
    let mut begun = session(&mut pair.append_stream, requests(2, 10), IDLE_TIMEOUT);
    assert!(rt::timeout(LATENCY * 5, begun.next()).await.is_err());
    drop(begun);
    assert!(!pair.append_stream.is_reusable());
}

#[tokio::test(start_paused = true)]
async fn ready_acks_are_merged_into_last() {
    let mut pair = Pair::new().await;
    let mut frames = Vec::new();
    for answer in [Answer::Done, Answer::Working, Answer::Done, Answer::Done] {
        mosaik_base::wire::encode_frame_onto(&answer, ANSWER_FRAME, &mut frames).unwrap();
    }
    let Link { tx, mut rx } = pair.far;
    let mut tx = tx.into_half();
    let mut session = session(&mut pair.append_stream, requests(4, 10), IDLE_TIMEOUT);
    let far = async {
        for _ in 0..4 {
            rx.recv_frame().await.unwrap().unwrap();
        }
        tx.write_all(&frames).await.unwrap();
        rt::sleep(LATENCY * 5).await;
        tx.write_all(&frames).await.unwrap();
    };
    let answers = async {
        let first = session.next().await;
        (first, session.next().await, session.next().await)
    };
    let (answers, ()) = tokio::join!(answers, far);
    // The last request is answered separately, and the next answer matches no request.
    let violation = Some(Err(CallError::Violation(ProtocolViolation::Answer)));
    assert_eq!(
        answers,
        (Some(Ok(matched(3))), Some(Ok(matched(4))), violation)
    );
}

#[tokio::test(start_paused = true)]
async fn error_answer_ends_session() {
    let vote = Vote {
        term: 9,
        candidate: LEADER,
        committed: true,
    };
    let conflict = AppendError::Conflict {
        log_id: types::raft_log_id(id(1)),
        hint: None,
    };
    let higher = AppendError::HigherVote(types::raft_vote(vote));
    let number = Vote {
        term: u64::MAX,
        ..vote
    };
    let violation = CallError::Violation(ProtocolViolation::Number(u64::MAX));
    for (answer, expected) in [
        (Answer::Conflict, Ok(Err(conflict))),
        (Answer::Higher(vote), Ok(Err(higher))),
        (Answer::Higher(number), Err(violation)),
    ] {
        let mut pair = Pair::new().await;
        for answer in [Answer::Done, answer] {
            pair.far.tx.send(&answer).await.unwrap();
        }
        // The answers arrive before the stream breaks.
        drop(pair.far);
        let answers = session(&mut pair.append_stream, requests(1000, 10), IDLE_TIMEOUT);
        let answers: Vec<_> = answers.collect().await;
        assert_eq!(answers, [Ok(matched(1)), expected]);
        assert!(!pair.append_stream.is_reusable());
    }
}

#[tokio::test(start_paused = true)]
async fn late_answers_do_not_match_later_requests() {
    let mut pair = Pair::new().await;
    for index in 0..3 {
        let late = rt::timeout(LATENCY * 5, pair.append_stream.ask(request(index, 10))).await;
        assert!(late.is_err());
    }
    let (answer, ()) = tokio::join!(pair.append_stream.ask(request(3, 10)), async {
        for _ in 0..4 {
            pair.far.rx.recv_frame().await.unwrap().unwrap();
            rt::sleep(LATENCY * 3).await;
            pair.far.tx.send(&Answer::Done).await.unwrap();
        }
    });
    assert_eq!(answer, Ok(matched(4)));
    assert!(pair.append_stream.is_reusable());
    for index in 0..MAX_UNANSWERED {
        assert!(pair.append_stream.is_reusable(), "{index}");
        let late = rt::timeout(LATENCY * 5, pair.append_stream.ask(request(index, 10))).await;
        assert!(late.is_err());
    }
    assert!(!pair.append_stream.is_reusable());
}

#[tokio::test(start_paused = true)]
async fn working_follower_does_not_time_out() {
    let mut pair = Pair::new().await;
    let heartbeat = pair.append_stream.rx.heartbeat.clone();
    let membership = both();
    let began = rt::now();
    let age = || {
        heartbeat
            .last_contact
            .age(&membership, LEADER, began, rt::now())
    };
    let late = {
        let mut session = session(&mut pair.append_stream, requests(1, 10), IDLE_TIMEOUT);
        let work = async {
            for _ in 0..10 {
                rt::sleep(IDLE_TIMEOUT / 2).await;
                pair.far.tx.send(&Answer::Working).await.unwrap();
            }
            assert!(age() <= IDLE_TIMEOUT / 2);
            pair.far.tx.send(&Answer::Done).await.unwrap();
        };
        let (answers, ()) = tokio::join!(session.by_ref().collect::<Vec<_>>(), work);
        assert_eq!(answers, [Ok(matched(1))]);
        drop(session);
        // A follower that stops answering times out.
        let mut session = super::session(&mut pair.append_stream, requests(1, 10), IDLE_TIMEOUT);
        pair.far.tx.send(&Answer::Working).await.unwrap();
        session.next().await
    };
    assert_matches!(late, Some(Err(CallError::Late(_))));
    assert!(age() >= IDLE_TIMEOUT);
}

/// A commit notification ends at the same log id as the preceding request, but needs its own
/// answer.
#[tokio::test(start_paused = true)]
async fn ack_does_not_cover_later_requests() {
    let mut pair = Pair::new().await;
    let heartbeat = pair.append_stream.rx.heartbeat.clone();
    let membership = both();
    let acked_heartbeats = |at| {
        let since = SentAt { term: 1, at };
        heartbeat
            .acked_heartbeats
            .is_majority_since(&membership, LEADER, since)
    };
    let began = rt::now();
    let notice_at = began + IDLE_TIMEOUT / 4;
    let commit_notice = commit_notice(1);
    let input = stream::once(std::future::ready(request(0, 10))).chain(stream::once(async move {
        rt::sleep_until(notice_at).await;
        commit_notice
    }));
    let mut session = session(&mut pair.append_stream, input.boxed(), IDLE_TIMEOUT);
    let (answer, ()) = tokio::join!(session.next(), async {
        for _ in 0..2 {
            pair.far.rx.recv_frame().await.unwrap().unwrap();
        }
        assert!(!acked_heartbeats(began));
        pair.far.tx.send(&Answer::Done).await.unwrap();
    });
    assert_eq!(answer, Some(Ok(matched(1))));
    assert!(acked_heartbeats(began));
    assert!(!acked_heartbeats(began + Duration::from_millis(1)));

    pair.far.tx.send(&Answer::Done).await.unwrap();
    assert_eq!(session.next().await, Some(Ok(matched(1))));
    assert!(acked_heartbeats(notice_at));
    assert!(!acked_heartbeats(notice_at + Duration::from_millis(10)));
    assert_eq!(session.next().await, None);
    drop(session);

    // An answer with a higher vote is never an acknowledgement.
    let asked = rt::now() + Duration::from_millis(1);
    let higher = Vote {
        term: 2,
        candidate: FOLLOWER,
        committed: true,
    };
    let higher = Answer::Higher(higher);
    rt::sleep_until(asked).await;
    let (refused, sent) = tokio::join!(
        pair.append_stream.ask(request(1, 10)),
        pair.far.tx.send(&higher)
    );
    sent.unwrap();
    assert_matches!(refused, Ok(Err(_)));
    assert!(!acked_heartbeats(asked));
}

#[tokio::test(start_paused = true)]
async fn early_commit_skips_commit_notifications() {
    let third = MemberId { boot: 2, ..LEADER };
    let fourth = MemberId { boot: 3, ..LEADER };
    for (voters, sent) in [
        (
            &[LEADER, FOLLOWER, third][..],
            vec![(1, true), (1, true), (0, false)],
        ),
        (
            &[LEADER, FOLLOWER, third, fourth],
            vec![(1, false), (0, false), (1, false), (0, false), (0, false)],
        ),
    ] {
        let mut pair = Pair::new().await;
        let (_standing, leads) = watch::channel(leads(voters));
        pair.append_stream.rx.heartbeat.early_commit.begin(leads);
        // The last notification commits beyond the entries that were sent.
        let input = [
            request(1, 10),
            commit_notice(2),
            request(2, 10),
            commit_notice(3),
            commit_notice(4),
        ];
        let mut session = session(&mut pair.append_stream, stream::iter(input), IDLE_TIMEOUT);
        let (_, frames) = tokio::join!(session.next(), frames(&mut pair.far));
        let frames = frames
            .iter()
            .map(|frame| (frame.entries.len(), frame.suffices));
        assert_eq!(frames.collect::<Vec<_>>(), sent);
    }
}

#[tokio::test(start_paused = true)]
async fn dense_entries_carry_commit_notifications() {
    // Each frame is the number of its entries, and its commit index.
    let all = vec![(1, 1), (0, 2), (1, 2), (0, 3), (1, 3), (0, 4)];
    let fewer = vec![(1, 1), (0, 2), (1, 2), (1, 3), (0, 4)];
    for (pause, has_caller, sent) in [
        (Duration::ZERO, false, &fewer),
        (Duration::ZERO, true, &all),
        (LATENCY * 3, false, &all),
    ] {
        let mut pair = Pair::new().await;
        if has_caller {
            let heartbeat = &pair.append_stream.rx.heartbeat;
            heartbeat.last_call.note(FOLLOWER, rt::now());
        }
        let writes = stream::iter(1..4).flat_map(move |index| {
            let mut entry = request(index, 10);
            entry.leader_commit = entry.prev_log_id;
            stream::iter([(pause, entry), (LATENCY * 3, commit_notice(index + 1))])
        });
        let input = writes.then(|(pause, request)| async move {
            rt::sleep(pause).await;
            // Requests that are ready together share a write, and are never delayed.
            tokio::task::yield_now().await;
            request
        });
        // The stream stays open, so only the timer releases the last notification.
        let input = input.chain(stream::pending()).boxed();
        let mut session = session(&mut pair.append_stream, input, IDLE_TIMEOUT);
        let (_, frames) = tokio::join!(session.next(), frames(&mut pair.far));
        let frames = frames
            .iter()
            .map(|frame| (frame.entries.len(), frame.committed.unwrap().index));
        assert_eq!(&frames.collect::<Vec<_>>(), sent, "{pause:?} {has_caller}");
    }
}

#[test]
fn session_survives_stalled_sockets() {
    const ENTRIES: u64 = 400;
    with_stalling_sockets(async |(send, (recv, _)), far| {
        let follower = async {
            let Link { tx, mut rx } = Link::<Answer, ()>::resume(far, MAX_FRAME);
            let mut tx = tx.into_half();
            let done = encode_frame(&Answer::Done, 8).unwrap();
            loop {
                tokio::select! {
                    biased;
                    Ok(Some(_)) = rx.recv_frame() => tx.write_all(&done).await.unwrap(),
                    error = tx.upkeep() => return error,
                }
            }
        };
        let leader = async {
            let heartbeat = Arc::<Heartbeat>::default();
            let mut contacts = 0;
            let mut append_stream = AppendStream::new((send, recv), FOLLOWER, heartbeat.clone());
            let (mut requests, input) = futures::channel::mpsc::channel(1);
            let mut session = session(&mut append_stream, input, IDLE_TIMEOUT);
            for index in 1..=ENTRIES {
                requests.try_send(request(index, 10)).unwrap();
                let stored = session.next().await.unwrap().unwrap().unwrap();
                assert_eq!(stored, Some(types::raft_log_id(id(index + 1))));
                contacts += u64::from(heartbeat.last_contact.get(&FOLLOWER) == Some(rt::now()));
                rt::sleep(10 * LATENCY).await;
            }
            assert!(
                (1..ENTRIES).contains(&contacts),
                "only answers over QUIC count as contact"
            );
        };
        tokio::select! {
            biased;
            () = leader => {}
            error = follower => panic!("{error}"),
        }
    });
}

#[tokio::test(start_paused = true)]
async fn unsolicited_answer_is_protocol_violation() {
    let mut pair = Pair::new().await;
    pair.far.tx.send(&Answer::Done).await.unwrap();
    let input = stream::pending();
    let answer = session(&mut pair.append_stream, input, IDLE_TIMEOUT)
        .next()
        .await;
    assert_eq!(
        answer,
        Some(Err(CallError::Violation(ProtocolViolation::Answer)))
    );
}
