//! Groups whose members know different commands, as in a rolling upgrade under load.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    time::Duration,
};

use futures::future::join_all;
use mosaik::{
    Group, Network, PeerId,
    groups::{Application, DeclaredGroup, GroupBuilder, GroupError},
    sim::World,
};
use mosaik_tests::{Fleet, Simulation, Trade, until, within};

/// The account of all deposits.
const ACCOUNT: &str = "load";
/// The pause between two deposits of the load.
const PAUSE: Duration = Duration::from_millis(20);
/// How a leader explains that a voter lacks the new command.
const GAP: &str = "`withdraw` is not known to";
const UPDATE: &str = "update this member";

/// Declares a version of the bank, with the type of its amounts and its further methods.
macro_rules! bank {
    ($module:ident, $name:literal, $cents:ty, { $($methods:tt)* }) => {
        mod $module {
            use super::*;

            #[mosaik::group(name = $name, founders = 3, voters = 3)]
            #[derive(Debug, Default)]
            pub(super) struct Bank {
                accounts: BTreeMap<String, u64>,
                last: Trade,
            }

            #[mosaik::group]
            impl Bank {
                #[command]
                pub(super) fn deposit(&mut self, account: String, cents: $cents) -> u64 {
                    let balance = self.accounts.entry(account).or_default();
                    *balance += u64::from(cents);
                    self.last = Trade::new(*balance);
                    *balance
                }

                #[query]
                pub(super) fn balance(&self, account: &str) -> Option<u64> {
                    self.accounts.get(account).copied()
                }

                $($methods)*
            }
        }
    };
}

bank!(old, "upgraded bank 1", u64, {});
bank!(changed, "upgraded bank with other types", char, {});
bank!(new, "upgraded bank 2", u64, {
    #[command]
    pub(super) fn withdraw(&mut self, account: String, cents: u64) -> u64 {
        let balance = self.accounts.entry(account).or_default();
        *balance = balance.saturating_sub(cents);
        *balance
    }

    #[query]
    pub(super) fn total(&self) -> u64 {
        self.accounts.values().sum()
    }
});

/// The bank as a client of a later version knows it.
mod later {
    /// A client holds no replica, so this state may differ from the members' state.
    #[mosaik::group(name = "upgraded bank of a client", founders = 3, voters = 3)]
    #[derive(Debug, Default)]
    pub(super) struct Later {
        sum: u64,
    }

    #[mosaik::group]
    impl Later {
        #[command]
        pub(super) fn deposit(&mut self, account: String, cents: u64) -> u64 {
            self.sum += cents + account.len() as u64;
            self.sum
        }

        #[command]
        pub(super) fn withdraw(&mut self, account: String, cents: u64) -> u64 {
            self.sum -= cents + account.len() as u64;
            self.sum
        }

        #[query]
        pub(super) fn balance(&self, account: &str) -> Option<u64> {
            (!account.is_empty()).then_some(self.sum)
        }

        #[query]
        pub(super) fn total(&self) -> u64 {
            self.sum
        }
    }
}

fn builder<M: Application + DeclaredGroup>(node: &Network) -> GroupBuilder<M> {
    node.groups().declared().named("upgraded bank")
}

#[derive(Clone, Copy, PartialEq)]
enum Version {
    Old,
    New,
}

/// A member of either version.
#[derive(Clone)]
enum Member {
    Old(old::BankGroup),
    New(new::BankGroup),
}

/// Evaluates an expression with the handle of a member, whose type depends on the version.
macro_rules! either {
    ($member:expr, $bank:ident => $expression:expr) => {
        match $member {
            Member::Old($bank) => $expression,
            Member::New($bank) => $expression,
        }
    };
}

impl Member {
    async fn online(&self) {
        within(either!(self, bank => bank.when().online())).await;
    }

    async fn closed(&self) -> String {
        within(either!(self, bank => bank.when().closed())).await
    }

    fn explain(&self) -> String {
        either!(self, bank => bank.explain().to_string())
    }

    fn members(&self) -> Vec<mosaik::groups::Member> {
        either!(self, bank => bank.members())
    }

    async fn deposit(&self) -> Result<u64, GroupError> {
        either!(self, bank => within(bank.deposit(ACCOUNT.into(), 1)).await)
    }

    async fn balance(&self) -> Option<u64> {
        either!(self, bank => within(bank.balance(ACCOUNT)).await.unwrap())
    }

    /// Uses the command and the query that only the new version has. Returns the total.
    async fn withdraw(&self) -> Result<u64, GroupError> {
        let Self::New(bank) = self else {
            panic!("the old version has no `withdraw`");
        };
        within(bank.withdraw(ACCOUNT.into(), 1)).await?;
        within(bank.total()).await
    }

    /// Returns the peer that keeps the group from accepting `withdraw`.
    async fn lacking_peer(&self) -> PeerId {
        match self.withdraw().await {
            Err(GroupError::Unsupported(why)) if why.command == "withdraw" => why.peer,
            other => panic!("{other:?}"),
        }
    }
}

/// Hosts with disks, and the members that run on them. The last three hosts are for `check_newcomers`.
struct Site {
    fleet: Fleet,
    running: RefCell<BTreeMap<usize, (Network, Member)>>,
    /// Whether each of the first three members takes deposits of the load.
    is_loaded: [Cell<bool>; 3],
    /// Whether each of these members has a deposit in flight.
    is_busy: [Cell<bool>; 3],
    deposits: Cell<u64>,
}

impl Site {
    /// Starts the first three members, and waits until they are online.
    async fn found(world: &World, version: Version) -> Self {
        let site = Self {
            fleet: Fleet::new(world, 8, |host, hosts| {
                host.builder("upgrade", &hosts[..3]).data_dir("/data")
            }),
            running: RefCell::default(),
            is_loaded: Default::default(),
            is_busy: Default::default(),
            deposits: Cell::new(0),
        };
        for at in 0..3 {
            site.start(at, version).await;
        }
        for at in 0..3 {
            site.member(at).online().await;
        }
        site
    }

    async fn start(&self, at: usize, version: Version) -> Member {
        let node = self.fleet.start(at).await;
        let member = match version {
            Version::Old => Member::Old(builder(&node).join().into()),
            Version::New => Member::New(builder(&node).join().into()),
        };
        let running = (node, member.clone());
        self.running.borrow_mut().insert(at, running);
        member
    }

    async fn stop(&self, at: usize) {
        let (node, _member) = self.running.borrow_mut().remove(&at).unwrap();
        within(node.shutdown()).await;
        self.fleet.hosts[at].kill().await;
    }

    fn member(&self, at: usize) -> Member {
        self.running.borrow()[&at].1.clone()
    }

    fn peer(&self, at: usize) -> PeerId {
        self.fleet.hosts[at].peer()
    }

    /// Transfers leadership to a member, which must succeed at the first attempt.
    async fn lead(&self, at: usize) {
        let to = self.peer(at);
        let leader = either!(self.member(at), bank => bank.leader()).unwrap();
        let from = (0..5).find(|host| self.peer(*host) == leader).unwrap();
        either!(self.member(from), bank => within(bank.transfer_leadership(to)).await.unwrap());
        within(either!(self.member(at), bank => bank.when().leader_is(to))).await;
    }

    /// Makes deposits on a member whenever it is loaded. No deposit may fail.
    async fn load(&self, at: usize) {
        loop {
            if self.is_loaded[at].get() {
                self.is_busy[at].set(true);
                self.member(at).deposit().await.unwrap();
                self.deposits.set(self.deposits.get() + 1);
                self.is_busy[at].set(false);
            }
            self.fleet.world.sleep(PAUSE).await;
        }
    }

    async fn unload(&self, at: usize) {
        self.is_loaded[at].set(false);
        until(|| !self.is_busy[at].get()).await;
    }

    /// Checks that a new member, a new observer and a new client of the new version read this balance.
    async fn check_newcomers(&self, balance: u64) {
        let member = self.start(5, Version::New).await;
        assert_eq!(member.balance().await, Some(balance));
        let node = self.fleet.start(6).await;
        let observer = Member::New(builder(&node).observe().into());
        assert_eq!(observer.balance().await, Some(balance));
        let node = self.fleet.start(7).await;
        let client = new::BankClient::from(builder(&node).connect());
        assert_eq!(client.balance(ACCOUNT).await.unwrap(), Some(balance));
    }

    /// Restarts a member with the new version, while the other members stay under load.
    async fn replace(&self, at: usize) {
        self.unload(at).await;
        self.stop(at).await;
        self.start(at, Version::New).await.online().await;
        self.is_loaded[at].set(true);
    }
}

#[test]
#[ignore = "long"]
fn rolling_upgrade_succeeds_under_load() {
    Simulation::DEFAULT.run(async |world| {
        let site = Site::found(world, Version::Old).await;
        for is_loaded in &site.is_loaded {
            is_loaded.set(true);
        }
        tokio::select! {
            biased;
            _ = join_all((0..3).map(|at| site.load(at))) => unreachable!("the load never ends"),
            () = Box::pin(upgrade(&site)) => {}
        }
        let left = site.deposits.get() - 1;
        for at in 0..3 {
            assert_eq!(site.member(at).balance().await, Some(left));
        }
        site.check_newcomers(left).await;
    });
}

/// Upgrades all members, withdraws one cent, and ends the load.
async fn upgrade(site: &Site) {
    site.replace(0).await;
    // A new command is unsupported until the other members are upgraded, whichever version leads.
    site.lead(1).await;
    assert_eq!(site.member(0).lacking_peer().await, site.peer(1));
    site.lead(0).await;
    let lacking = site.member(0).lacking_peer().await;
    assert!([site.peer(1), site.peer(2)].contains(&lacking));
    until(|| site.member(0).explain().contains(GAP)).await;
    site.replace(1).await;
    assert_eq!(site.member(1).lacking_peer().await, site.peer(2));
    site.replace(2).await;
    site.lead(0).await;
    until(|| !site.member(0).explain().contains(GAP)).await;

    // An offline voter counts with its last announced commands, even if the leader has restarted since.
    site.unload(1).await;
    site.stop(1).await;
    site.replace(0).await;
    site.lead(0).await;
    site.member(0).withdraw().await.unwrap();
    site.start(1, Version::New).await.online().await;
    for at in [0, 2] {
        site.unload(at).await;
    }
}

#[test]
#[ignore = "long"]
fn old_version_votes_and_blocks_unused_command() {
    Simulation::DEFAULT.run(async |world| {
        let site = Site::found(world, Version::New).await;
        site.lead(0).await;
        let leader = site.member(0);
        // Replace a leaving voter with the same version, then another voter with the older version.
        for (leaves, comes, version) in [(2, 3, Version::New), (1, 4, Version::Old)] {
            site.start(comes, version).await.online().await;
            either!(site.member(leaves), bank => within(bank.leave()).await);
            until(|| {
                let members = leader.members().into_iter();
                let voters = Vec::from_iter(members.filter(|member| member.voter));
                voters.len() == 3 && voters.iter().any(|voter| voter.peer == site.peer(comes))
            })
            .await;
            until(|| leader.explain().contains(GAP) == (version == Version::Old)).await;
        }
        assert_eq!(site.member(3).lacking_peer().await, site.peer(4));
        assert_eq!(site.member(4).deposit().await.unwrap(), 1);
        site.stop(4).await;
        site.start(4, Version::New).await.online().await;
        until(|| !leader.explain().contains(GAP)).await;
        assert_eq!(site.member(3).withdraw().await.unwrap(), 0);
        site.check_newcomers(0).await;
    });
}

#[test]
#[ignore = "long"]
fn old_version_is_refused_after_command_is_used() {
    Simulation::DEFAULT.run(async |world| {
        let site = Site::found(world, Version::New).await;
        assert_eq!(site.member(0).deposit().await.unwrap(), 1);
        assert_eq!(site.member(1).withdraw().await.unwrap(), 0);
        site.lead(0).await;

        // A newcomer with the old version is refused.
        let newcomer = site.start(3, Version::Old).await;
        let closed = newcomer.closed().await;
        let error = newcomer.deposit().await.unwrap_err();
        for said in [closed, newcomer.explain(), error.to_string()] {
            assert!(said.contains(UPDATE), "{said}");
        }
        // The leader admits only the newcomer that knows the command.
        site.start(4, Version::New).await;
        let is_member = |at: usize| {
            let members = site.member(0).members();
            members.iter().any(|member| member.peer == site.peer(at))
        };
        until(|| is_member(4)).await;
        assert!(!is_member(3));
        // After an update, the refused newcomer is admitted.
        site.stop(3).await;
        site.start(3, Version::New).await.online().await;
        assert_eq!(site.member(3).balance().await, Some(0));

        // A voter that is downgraded is refused too, if it must replay the command. A kill leaves no snapshot.
        site.fleet.hosts[1].kill().await;
        let closed = site.start(1, Version::Old).await.closed().await;
        assert!(closed.contains(UPDATE), "{closed}");
        assert_eq!(site.member(2).deposit().await.unwrap(), 1);
        site.stop(1).await;
        site.start(1, Version::New).await.online().await;
        assert_eq!(site.member(0).withdraw().await.unwrap(), 0);
        site.check_newcomers(0).await;
    });
}

#[test]
fn changed_command_types_are_refused_with_reason() {
    mosaik_tests::simulate(1, 2, async |fleet| {
        let first: Group<old::Bank> = builder(&fleet.nodes[0]).join();
        let second: Group<changed::Bank> = builder(&fleet.nodes[1]).join();
        let reason = "`deposit` takes or returns other types on the peer (9)";
        until(|| first.explain().to_string().contains(reason)).await;
        until(|| second.explain().to_string().contains(reason)).await;
    });
}

/// Clients may be upgraded before or after the members. The group ignores a client's state type.
#[test]
fn newer_client_learns_which_member_is_outdated() {
    Simulation::DEFAULT.run(async |world| {
        let site = Site::found(world, Version::Old).await;
        let node = site.fleet.start(3).await;
        let client = later::LaterClient::from(builder(&node).connect());
        assert_eq!(within(client.deposit("a".into(), 7)).await.unwrap(), 7);
        assert_eq!(within(client.balance("a")).await.unwrap(), Some(7));
        let batch = client
            .batch()
            .deposit("a".into(), 1)
            .withdraw("a".into(), 1);
        let mut lacking = Vec::new();
        for error in [
            within(client.withdraw("a".into(), 1)).await.unwrap_err(),
            within(batch.into_future()).await.unwrap_err(),
            within(client.total()).await.unwrap_err(),
        ] {
            let GroupError::Unsupported(why) = &error else {
                panic!("{error:?}");
            };
            assert!((0..3).any(|at| site.peer(at) == why.peer), "{why:?}");
            lacking.push(why.command.clone());
        }
        assert_eq!(lacking, ["withdraw", "withdraw", "total"]);
        // No command of the batch was applied, and the client still works.
        assert_eq!(within(client.deposit("a".into(), 1)).await.unwrap(), 8);
        within(node.shutdown()).await;
    });
}
