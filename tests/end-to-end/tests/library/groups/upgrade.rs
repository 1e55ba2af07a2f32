//! Groups with mixed program versions, including rolling upgrades under load.

use std::time::Instant;

use mosaik::groups::GroupError;
use mosaik_tests::{DEADLINE, loopback, within};

use crate::groups::cluster::Cluster;

/// Starts an additional member with an empty data directory.
fn add(cluster: &mut Cluster, program: &str) {
    cluster.start(cluster.members.len(), program);
}

/// Starts continuous deposits on a member.
fn load(cluster: &mut Cluster, at: usize) {
    cluster.member(at).child.tell("load");
}

/// Stops the deposits, asserts that none failed, and returns their number.
fn unload(cluster: &mut Cluster, at: usize) -> u64 {
    let line = cluster.member(at).ask("unload");
    let loaded = line.strip_prefix("loaded ").unwrap_or_else(|| {
        panic!("member {at} {line}");
    });
    loaded.parse().unwrap()
}

/// Restarts a member under load with `program`, and resumes the load. Returns the deposits of the old process.
fn replace(cluster: &mut Cluster, at: usize, program: &str) -> u64 {
    let loaded = unload(cluster, at);
    cluster.stop(at);
    cluster.start(at, program);
    cluster.member(at).child.expect("online");
    load(cluster, at);
    loaded
}

/// Transfers leadership to member `at`.
fn lead(cluster: &mut Cluster, at: usize) {
    let command = format!("lead {}", cluster.id(at));
    let began = Instant::now();
    loop {
        let members = cluster.members.values_mut();
        let answers: Vec<String> = members.map(|member| member.ask(&command)).collect();
        if answers.iter().any(|answer| answer == "led Ok(())") {
            return;
        }
        assert!(
            began.elapsed() < DEADLINE,
            "{at} does not lead: {answers:?}"
        );
    }
}

/// Waits for an explanation of member 0. Only a leader explains gaps, and an election may move the lead.
fn until_leader_explains(cluster: &mut Cluster, is_wanted: impl Fn(&str) -> bool) {
    let began = Instant::now();
    loop {
        lead(cluster, 0);
        let line = cluster.member(0).ask("explain");
        if is_wanted(&line) {
            return;
        }
        assert!(began.elapsed() < DEADLINE, "{line}");
    }
}

fn unsupported(cluster: &Cluster, by: usize) -> String {
    format!("unsupported withdraw {}", cluster.id(by))
}

#[test]
#[ignore = "long"]
fn rolling_upgrade_succeeds_under_load() {
    let mut cluster = Cluster::durable("rolling").with_three("bank_v1");
    let mut loaded = 0;
    for at in 0..3 {
        load(&mut cluster, at);
    }
    loaded += replace(&mut cluster, 0, "bank_v2");
    // A new command is unsupported until the other members are upgraded, whichever version leads.
    lead(&mut cluster, 1);
    let lacks = [1, 2].map(|at| unsupported(&cluster, at));
    assert_eq!(cluster.member(0).ask("special"), lacks[0]);
    lead(&mut cluster, 0);
    let said = cluster.member(0).ask("special");
    assert!(lacks.contains(&said), "{said}");
    until_leader_explains(&mut cluster, |line| {
        line.contains("`withdraw` is not known to")
    });
    loaded += replace(&mut cluster, 1, "bank_v2");
    cluster
        .member(1)
        .ask_until("special", |line| line == lacks[1]);
    loaded += replace(&mut cluster, 2, "bank_v2");
    until_leader_explains(&mut cluster, |line| {
        !line.contains("`withdraw` is not known to")
    });
    // An offline voter counts with its last announced commands, even if the leader has restarted
    // since.
    loaded += unload(&mut cluster, 1);
    cluster.stop(1);
    loaded += replace(&mut cluster, 0, "bank_v2");
    lead(&mut cluster, 0);
    let line = cluster.member(0).ask("special");
    assert!(line.starts_with("special "), "{line}");
    cluster.start(1, "bank_v2");
    cluster.member(1).child.expect("online");
    for at in [0, 2] {
        loaded += unload(&mut cluster, at);
    }
    let left = format!("balance Some({})", loaded - 1);
    for at in 0..3 {
        assert_eq!(cluster.member(at).ask("balance load"), left);
    }
}

#[test]
fn old_version_votes_and_blocks_unused_command() {
    let mut cluster = Cluster::durable("unused").with_three("bank_v2");
    lead(&mut cluster, 0);
    let gap = |line: &str| line.contains("is not known to");
    // Replace a leaving voter with the same version, then another voter with the older version.
    for (leaves, comes, program) in [(2, 3, "bank_v2"), (1, 4, "bank_v1")] {
        add(&mut cluster, program);
        cluster.member(comes).child.expect("online");
        cluster.member(leaves).child.tell("leave");
        cluster.member(leaves).child.expect("left");
        let voter = cluster.id(comes);
        let voters = |line: &str| line.contains(&voter) && line.split(' ').count() == 4;
        cluster.member(0).ask_until("voters", voters);
        let knows_less = program == "bank_v1";
        until_leader_explains(&mut cluster, |line| gap(line) == knows_less);
    }
    let lacks = unsupported(&cluster, 4);
    assert_eq!(cluster.member(3).ask("special"), lacks);
    assert_eq!(cluster.member(4).ask("deposit load"), "deposited 1");
    cluster.stop(4);
    cluster.start(4, "bank_v2");
    cluster.member(4).child.expect("online");
    let supported = |line: &str| line == "special 0";
    cluster.member(3).ask_until("special", supported);
}

#[test]
#[ignore = "long"]
fn old_version_is_refused_after_command_is_used() {
    let mut cluster = Cluster::durable("used").with_three("bank_v2");
    assert_eq!(cluster.member(0).ask("deposit load"), "deposited 1");
    cluster
        .member(1)
        .ask_until("special", |line| line == "special 0");
    lead(&mut cluster, 0);
    // A newcomer with the old version is refused.
    add(&mut cluster, "bank_v1");
    let closed = cluster.member(3).child.expect("closed ");
    assert!(closed.contains("update this member"), "{closed}");
    for command in ["explain", "deposit load"] {
        let said = cluster.member(3).ask(command);
        assert!(said.contains("update this member"), "{said}");
    }
    // The leader admits only the newcomer that knows the command.
    add(&mut cluster, "bank_v2");
    let [newcomer, taken] = [3, 4].map(|at| cluster.id(at));
    let members = |line: &str| line.contains(&taken);
    cluster.member(0).ask_until("members", members);
    let members = cluster.member(0).ask("members");
    assert!(!members.contains(&newcomer), "{members}");
    // After an update, the refused newcomer is admitted.
    cluster.stop(3);
    cluster.start(3, "bank_v2");
    cluster.member(3).child.expect("online");
    assert_eq!(cluster.member(3).ask("balance load"), "balance Some(0)");
    // A voter that is downgraded is refused too, if it must replay the command. A kill leaves no snapshot.
    cluster.kill(1);
    cluster.start(1, "bank_v1");
    let closed = cluster.member(1).child.expect("closed ");
    assert!(closed.contains("update this member"), "{closed}");
    assert_eq!(cluster.member(2).ask("deposit load"), "deposited 1");
    cluster.stop(1);
    cluster.start(1, "bank_v2");
    cluster.member(1).child.expect("online");
    cluster
        .member(0)
        .ask_until("special", |line| line.starts_with("special "));
}

#[test]
fn changed_command_types_are_refused_with_reason() {
    let mut cluster = Cluster::durable("changed");
    add(&mut cluster, "bank_v1");
    add(&mut cluster, "bank_changed");
    for at in 0..2 {
        cluster.member(at).ask_until("explain", |line| {
            line.contains("`deposit` takes or returns other types on the peer (9)")
        });
    }
}

/// The bank as a client of a later version knows it.
mod later {
    /// A client holds no replica, so this state may differ from the members' state.
    #[mosaik::group(name = "upgraded bank", founders = 3, voters = 3)]
    #[derive(Debug, Default)]
    pub(crate) struct Later {
        sum: u64,
    }

    #[mosaik::group]
    impl Later {
        #[command]
        pub(crate) fn deposit(&mut self, account: String, cents: u64) -> u64 {
            self.sum += cents + account.len() as u64;
            self.sum
        }

        #[command]
        pub(crate) fn withdraw(&mut self, account: String, cents: u64) -> u64 {
            self.sum -= cents + account.len() as u64;
            self.sum
        }

        #[query]
        pub(crate) fn balance(&self, account: &str) -> Option<u64> {
            (!account.is_empty()).then_some(self.sum)
        }

        #[query]
        pub(crate) fn total(&self) -> u64 {
            self.sum
        }
    }
}

/// Clients may be upgraded before or after the members. The group ignores a client's state type.
#[test]
fn newer_client_learns_which_member_is_outdated() {
    let mut cluster = Cluster::durable("later client").with_three("bank_v1");
    let ids: Vec<String> = (0..3).map(|at| cluster.id(at)).collect();
    let ticket = cluster.member(0).ticket.clone();
    let name = cluster.name.clone();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let network = loopback(&name).bootstrap([ticket]).build().await.unwrap();
        let client = later::Later::connect(&network);
        assert_eq!(within(client.deposit("a".into(), 7)).await.unwrap(), 7);
        assert_eq!(within(client.balance("a")).await.unwrap(), Some(7));
        let mut lacking = Vec::new();
        for error in [
            within(client.withdraw("a".into(), 1)).await.unwrap_err(),
            within(
                client
                    .batch()
                    .deposit("a".into(), 1)
                    .withdraw("a".into(), 1)
                    .into_future(),
            )
            .await
            .unwrap_err(),
            within(client.total()).await.unwrap_err(),
        ] {
            let GroupError::Unsupported(why) = &error else {
                panic!("{error:?}");
            };
            assert!(ids.contains(&why.peer.to_string()), "{why:?}");
            lacking.push(why.command.clone());
        }
        assert_eq!(lacking, ["withdraw", "withdraw", "total"]);
        // No command of the batch was applied, and the client still works.
        assert_eq!(within(client.deposit("a".into(), 1)).await.unwrap(), 8);
        within(network.shutdown()).await;
    });
}
