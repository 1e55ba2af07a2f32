//! Problems that begin and end with their cause, and the nodes that may stop.

use std::{
    future::pending,
    io::ErrorKind,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use mosaik::{
    groups::Ctx,
    insight::{self, Alert, Client, Kind, Problem, Recent, Role, Server, Severity, Status},
};

use super::*;

impl Founders {
    async fn may_stop(&self, asker: usize) -> Vec<bool> {
        let survey = self.survey(asker).await;
        let may_stop = |host: &Host| survey.needed_for(host.peer()).is_empty();
        self.hosts.iter().map(may_stop).collect()
    }
}

#[test]
#[ignore = "heavy"]
fn full_disk_is_one_problem_until_it_has_room() {
    with_founders(3, async |site| {
        site.counters().await;
        let join = |node: &Network| ["a", "b"].map(|name| node.groups().join::<Counter>(name));
        let groups: Vec<_> = site.running().map(join).collect();
        site.until_sound().await;
        site.hosts[0]
            .disk()
            .fail_writes(Some(ErrorKind::StorageFull));
        within(groups[1][0].execute(1)).await.unwrap();
        site.until("no voter to spare", || {
            site.healths().matches("to spare").count() == 6
        })
        .await;
        for _ in 0..20 {
            let found = site.survey(1).await.problems();
            let alerts: Vec<_> = found.iter().map(|it| it.problem.alert).collect();
            assert_eq!(alerts, [Alert::DiskFailed], "{found:#?}");
            site.world.sleep(SECOND / 4).await;
        }
        assert_eq!(site.may_stop(1).await, [true, false, false]);
        for name in ["a", "b", "sums"] {
            assert!(!site.nodes[&0].health().is_ready);
            site.nodes[&0].readiness().ignore_group(name);
        }
        assert!(site.nodes[&0].health().is_ready);
        site.hosts[0].disk().repair();
        site.until_sound().await;
    });
}

#[test]
#[ignore = "long"]
fn crashes_forbid_stops_at_once_and_end_the_lead() {
    with_founders(3, async |site| {
        let groups = site.counters().await;
        let leader = groups.iter().position(Group::is_leader).unwrap();
        // A group that rests must give the same answer.
        for _ in 0..2 {
            assert_eq!(site.may_stop(leader).await, [true; 3]);
            site.world.sleep(SECOND * 20).await;
        }
        for other in [1, 2] {
            site.hosts[(leader + other) % 3].crash().await;
            assert_eq!(site.may_stop(leader).await, [false; 3]);
        }
        within(groups[leader].when().offline()).await;
        let node = &site.nodes[&leader];
        assert_eq!(node.status().groups[0].role, Role::Voter);
        let is_zero = |it: &str| it.starts_with("mosaik_group_is_leader") && it.ends_with(" 0");
        assert!(node.metrics().lines().any(is_zero));
    });
}

#[test]
#[ignore = "long"]
fn entry_that_nobody_can_reproduce_is_a_problem_until_a_repair() {
    with_founders(3, async |site| {
        let group = site.restart_with_edit().await;
        site.until_said("replicas differ").await;
        let repair = site.nodes[&0]
            .groups()
            .repair("sums", site.hosts[0].peer(), None);
        within(repair).await.unwrap();
        // Only the past event remains.
        let is_past = |it: &str| it == "ready" || it.contains("have differed");
        site.until("only past problems", || site.healths().lines().all(is_past))
            .await;
        within(group.query(())).await.unwrap();
        assert_eq!(site.may_stop(0).await, [true; 3]);
    });
}

#[test]
#[ignore = "heavy"]
fn task_is_a_fault_exactly_while_it_keeps_failing() {
    for failing_run in [Duration::ZERO, SECOND * 40] {
        with_founders(1, async |site| {
            let (group, works) = (
                site.counters().await.remove(0),
                Arc::new(AtomicBool::new(false)),
            );
            let shared = works.clone();
            let _task = group.lead(move |_| {
                let works = shared.load(Relaxed);
                async move {
                    tokio::time::sleep(failing_run).await;
                    anyhow::ensure!(works, "no database");
                    pending().await
                }
            });
            let status = || site.nodes[&0].status().groups.remove(0);
            for count in 1..=3 {
                site.until("failed tasks", || status().task_failures >= count)
                    .await;
            }
            for _ in 0..100 {
                assert!(site.healths().contains("keeps failing"));
                site.world.sleep(SECOND).await;
            }
            works.store(true, Relaxed);
            let turns = status().task_turns;
            site.until("another turn", || status().task_turns > turns)
                .await;
            let began = site.world.elapsed();
            site.until_sound().await;
            assert!(site.world.elapsed() - began < failing_run * 2 + SECOND * 4);
        });
    }
}

/// Some states last too briefly for a scenario, so this test writes them into a real survey.
#[test]
fn each_doubt_forbids_the_stop() {
    let mut sound = with_founders(3, async |site| {
        site.counters().await;
        site.survey(0).await
    });
    // The leader comes first. Each list of voters has the order of the nodes.
    sound
        .nodes
        .sort_by_key(|it| it.status.as_ref().unwrap().groups[0].role);
    let peers = Vec::from_iter(sound.nodes.iter().map(|it| it.peer));
    for (at, node) in sound.nodes.iter_mut().enumerate() {
        let status = node.status.as_mut().unwrap();
        status.groups[0]
            .voters
            .sort_by_key(|voter| peers.iter().position(|it| *it == voter.peer));
        if at > 0 {
            status.servers.push(Server::default());
            node.offers.services.push(String::new());
        }
    }
    let may_stop = |asked: usize, at: usize, edit: &dyn Fn(&mut Status)| {
        let mut survey = sound.clone();
        edit(survey.nodes[at].status.as_mut().unwrap());
        survey.needed_for(peers[asked]).is_empty()
    };
    let check = |asked, at, edit: fn(&mut insight::Group)| {
        may_stop(asked, at, &|it| edit(&mut it.groups[0]))
    };
    assert!((0..3).all(|asked| check(asked, 0, |_| ())));
    assert!(check(1, 0, |it| it.voters[2].behind = Some(256)));
    assert!(!check(1, 0, |it| it.voters[2].behind = Some(257)));
    assert!(!check(1, 0, |it| it.voters[2].behind = None));
    assert!(!check(1, 0, |it| it.is_changing = true));
    assert!(!check(1, 2, |it| it.role = Role::Leader));
    assert!(!check(1, 2, |it| it.role = Role::Observer));
    assert!(!check(1, 2, |it| it.is_online = false));
    assert!(!check(1, 2, |it| it.is_catching_up = true));
    assert!(!check(1, 2, |it| it.term = Some(99)));
    assert!(!check(1, 2, |it| it.voters.truncate(2)));
    assert!(!check(0, 2, |it| it.voters[1].missing = Some("cut".into())));
    // Beside a member that cannot reproduce an entry, any other may have the only copy of the state.
    for asked in 0..3 {
        assert_eq!(check(asked, 2, |group| group.differs = true), asked == 2);
    }
    assert!(!may_stop(0, 2, &|it| it.health.is_ready = false));
    assert!(!may_stop(0, 2, &|it| it.groups.clear()));
    let mut fault = Problem::default();
    (fault.severity, fault.subject.kind) = (Severity::Fault, Kind::Service);
    // Node 2 is the other server. Only a fault at that server counts, whichever node reports it.
    for (reporter, server, severity, expected) in [
        (0, 2, Severity::Fault, false),
        (0, 2, Severity::Risk, true),
        (2, 1, Severity::Fault, true),
    ] {
        let mut client = Client::default();
        client.recent.push(recent(peers[server], severity));
        let report = |it: &mut Status| {
            it.clients.push(client.clone());
            it.health.problems.push(fault.clone());
        };
        assert_eq!(may_stop(1, reporter, &report), expected);
    }
    let own = |it: &mut Status| it.servers[0].recent.push(recent(peers[2], Severity::Fault));
    assert!(!may_stop(1, 2, &own));

    // The leader becomes the only voter.
    for node in &mut sound.nodes {
        node.status.as_mut().unwrap().groups[0].voters.truncate(1);
    }
    assert!(sound.needed_for(peers[0])[0].contains("no other voter"));
    for (role, expected) in [(Role::Learner, false), (Role::Observer, true)] {
        sound.nodes[1].status.as_mut().unwrap().groups[0].role = role;
        assert_eq!(sound.needed_for(peers[1]).is_empty(), expected);
    }
}

/// The type has no constructor.
fn recent(server: mosaik::PeerId, severity: Severity) -> Recent {
    let fields = (
        server.to_string(),
        insight::Calls::default(),
        0usize,
        Some(severity),
        false,
    );
    postcard::from_bytes(&postcard::to_allocvec(&fields).unwrap()).unwrap()
}

struct Whole;

#[mosaik::service(name = "stopped pricing")]
impl Whole {
    #[call]
    async fn quote(&self) {}

    #[call]
    async fn buy(&self) {}
}

struct Partial;

#[mosaik::service(name = "stopped pricing")]
impl Partial {
    #[call]
    async fn quote(&self) {
        pending().await
    }
}

#[test]
#[ignore = "long"]
fn only_working_server_of_a_method_must_not_stop() {
    for (method, reason) in [
        ("buy", "method `stopped pricing.buy`"),
        ("quote", "service"),
    ] {
        mosaik_tests::simulate(1, 3, async |fleet| {
            let (nodes, whole) = (&fleet.nodes, fleet.hosts[0].peer());
            let _servers = (Whole.serve(&nodes[0]), Partial.serve(&nodes[1]));
            let client = Whole::client(&nodes[2]);
            within(Partial::client(&nodes[2]).when().at_least(2)).await;
            let reasons = async || {
                nodes[2]
                    .survey(mosaik_tests::DEADLINE)
                    .await
                    .needed_for(whole)
                    .concat()
            };
            assert_eq!(reasons().await, "");
            match method {
                "buy" => client.buy().await.unwrap(),
                _ => drop(client.at(fleet.hosts[1].peer()).quote().await.unwrap_err()),
            }
            for quiet in [0, 180] {
                fleet.world.sleep(Duration::from_secs(quiet)).await;
                assert!(
                    reasons().await.starts_with(reason),
                    "{method} after {quiet} s"
                );
            }
        });
    }
}

#[test]
#[ignore = "long"]
fn five_voters_allow_two_stops() {
    with_founders(5, async |site| {
        site.counters().await;
        let leader = site.nodes[&0].status().groups[0].leader;
        let leader = site
            .hosts
            .iter()
            .position(|it| Some(it.peer()) == leader)
            .unwrap();
        for (other, expected) in [(1, 4), (2, 0)] {
            site.hosts[(leader + other) % 5].crash().await;
            let answers = site.may_stop(leader).await;
            assert_eq!(answers.iter().filter(|it| **it).count(), expected);
        }
    });
}

#[test]
fn member_of_another_build_forbids_no_stop() {
    with_founders(3, async |site| {
        let edited = site.member::<Ledger<1>>(0).await;
        site.member::<Ledger<0>>(1).await;
        let group = site.member::<Ledger<0>>(2).await;
        site.until_sound().await;
        within(group.execute(1)).await.unwrap();
        let sum = within(group.query(())).await.unwrap();
        assert_eq!(within(edited.query(())).await.unwrap(), sum);
        site.until_sound().await;
        assert_eq!(site.may_stop(1).await, [true; 3]);
    });
}
#[test]
#[ignore = "long"]
fn expired_incident_stays_away_after_a_full_disk() {
    with_founders(1, async |site| {
        let (group, disk) = (site.counters().await.remove(0), site.hosts[0].disk());
        let outage = async |kind| {
            disk.fail_writes(Some(kind));
            let mend = async {
                site.until_said("wait for its disk").await;
                disk.repair();
            };
            // The command only makes the node write, and may fail.
            let _ = tokio::join!(within(group.execute(1)), mend);
            site.until("ready", || site.nodes[&0].health().is_ready)
                .await;
        };
        outage(ErrorKind::Other).await;
        site.until_said("the disk has failed").await;
        site.world.sleep(SECOND * 3600).await;
        outage(ErrorKind::StorageFull).await;
        site.until_sound().await;
    });
}

/// A state whose snapshot is far larger than its log.
#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Padding(String);

impl StateMachine for Padding {
    type Command = usize;
    type Output = ();
    type Query = ();
    type Answer = ();
    type Snapshot = Self;

    fn apply(&mut self, _: &Ctx, length: usize) {
        self.0 = "x".repeat(length);
    }

    fn query(&self, (): ()) {}

    fn snapshot(&self) -> Self {
        self.clone()
    }

    fn restore(snapshot: Self) -> Self {
        snapshot
    }
}

#[test]
#[ignore = "heavy"]
fn no_room_for_snapshots_is_one_risk() {
    with_founders(2, async |site| {
        let (node, disk) = (site.start(0).await, site.hosts[0].disk());
        let join = |node: &Network| ["a", "b"].map(|name| node.groups().join::<Padding>(name));
        let (groups, _copies) = (join(&node), join(&site.start(1).await));
        for group in &groups {
            within(group.execute(4 << 20)).await.unwrap();
        }
        let used: usize = disk
            .files()
            .into_iter()
            .map(|it| disk.read(it).unwrap().len())
            .sum();
        disk.set_capacity(Some(used as u64 + (2 << 20)));
        // A repair asks its source for a snapshot.
        let repair = async |name| node.groups().repair(name, site.hosts[0].peer(), None).await;
        let check = async {
            site.until_said("no room for a snapshot of 2 group(s)")
                .await;
            let alerts = Vec::from_iter(node.health().problems.iter().map(|it| it.alert));
            assert_eq!(alerts, [Alert::DiskNearlyFull]);
            disk.set_capacity(None);
            site.until_sound().await;
        };
        let (a, b, ()) = tokio::join!(repair("a"), repair("b"), check);
        a.and(b).unwrap();
    });
}
