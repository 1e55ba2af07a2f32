//! Recovery from a lost quorum: which groups re-form, from which state, and what happens to the
//! other members.

use std::{assert_matches, time::Duration};

use mosaik::{
    Group,
    groups::{Durability, Event, GroupBuilder, GroupError, RecoverError},
    sim::{Host, World},
};
use mosaik_tests::{Simulation, machines::Counter, simulated, within};

use super::{charters::Member, rollback};

/// The `recover_after` value for groups that set the option.
const DECLARED: Duration = Duration::from_secs(20);

/// The `recover_after` value for groups with one founder.
const HASTY: Duration = Duration::from_secs(10);

/// Runs a scenario with three seeds. Set `RECOVER_SEEDS=100` to run 100 seeds.
fn for_each_seed(scenario: impl AsyncFn(&World)) {
    let asked = std::env::var("RECOVER_SEEDS").ok();
    let seeds = asked.map_or(3, |seeds| seeds.parse().unwrap());
    Simulation::DEFAULT.run_each(0..seeds, scenario);
}

/// The options with which the members of a scenario join their group.
#[derive(Clone, Copy)]
enum Setup {
    /// An in-memory group with this number of founders.
    Volatile(usize),
    /// A durable group of three founders.
    Durable,
    /// A group of three founders that recovers automatically after [`DECLARED`].
    Declared(Durability),
    /// An in-memory group of one founder that recovers automatically after [`HASTY`].
    Hasty,
}

impl Setup {
    async fn join(self, world: &World, host: &Host) -> Member {
        let builder = host.builder("simulated", &world.hosts());
        let builder = match self {
            Self::Volatile(_) | Self::Hasty => builder,
            Self::Durable | Self::Declared(_) => builder.data_dir("data"),
        };
        Member::with(host, builder, move |options| self.apply(options).join()).await
    }

    fn apply(self, options: GroupBuilder<Counter>) -> GroupBuilder<Counter> {
        match self {
            Self::Volatile(founders) => options.founders(founders).durable(Durability::Volatile),
            Self::Durable => options.founders(3).durable(Durability::Required),
            Self::Declared(durable) => {
                let options = options.founders(3).durable(durable);
                options.evict_after(DECLARED / 2).recover_after(DECLARED)
            }
            Self::Hasty => options.evict_after(HASTY).recover_after(HASTY),
        }
    }

    /// Starts a member on each host and waits until all members vote.
    async fn voting(self, world: &World, hosts: &[Host]) -> Vec<Member> {
        let mut members = Vec::new();
        for host in hosts {
            members.push(self.join(world, host).await);
        }
        for member in &members {
            member.votes_among(hosts.len()).await;
        }
        members
    }

    /// Like [`voting`](Self::voting), and the first member counts to ten.
    async fn counted_to_ten(self, world: &World, hosts: &[Host]) -> Vec<Member> {
        let members = self.voting(world, hosts).await;
        members[0].count(10).await;
        members
    }
}

impl Member {
    /// Increments the counter `times` times.
    async fn count(&self, times: u64) {
        rollback::count(&self.host, &self.group, times).await;
    }

    /// Asks for a recovery, and does not wait until the group is online.
    async fn try_recover(&self) -> Result<(), RecoverError> {
        let group = self.group.clone();
        let recovered = self.host.run(async move { group.recover().await });
        recovered.await.unwrap()
    }

    /// Waits for the next descendant charter, and returns the number of old voters left unfenced.
    fn refounded(&self) -> impl Future<Output = usize> + use<> {
        let mut events = self.group.events();
        async move {
            loop {
                let event = events.next().await;
                if let Event::Refounded { unfenced } = event.unwrap() {
                    return unfenced.len();
                }
            }
        }
    }

    async fn online(&self) {
        within(self.group.when().online()).await;
    }

    async fn offline(&self) {
        within(self.group.when().offline()).await;
    }

    /// Waits until the group is online with `voters` voters.
    async fn votes_among(&self, voters: usize) {
        within(self.group.when().voters(voters)).await;
        self.online().await;
    }

    /// Waits until this member is one of `voters` voters, and then increments the counter.
    async fn counts_among(&self, voters: usize) {
        self.votes_among(voters).await;
        self.count(1).await;
    }

    fn explains(&self, words: &str) -> bool {
        self.group.explain().to_string().contains(words)
    }

    #[track_caller]
    fn assert_explains(&self, words: &str) {
        assert!(
            self.explains(words),
            "no `{words}` in {}",
            self.group.explain()
        );
    }

    /// Waits until `explain()` contains all of `words` at once.
    async fn explained_all(&self, world: &World, words: &[&str]) {
        let explained = async {
            while !words.iter().all(|words| self.explains(words)) {
                world.sleep(Duration::from_millis(100)).await;
            }
        };
        within(explained).await;
    }
}

/// Returns the members in an order that depends on the seed, so that the leader and each follower get each role.
fn rotated<'a, const N: usize>(world: &World, members: &'a [Member]) -> [&'a Member; N] {
    std::array::from_fn(|at| &members[(world.seed() as usize + at) % N])
}

#[test]
fn cut_off_voter_acknowledges_nothing() {
    Simulation::DEFAULT.run(async |world| {
        let hosts = world.make_hosts(3);
        let members = Setup::Volatile(1).counted_to_ten(world, &hosts).await;
        world.partition(&hosts[..2], &hosts[2..]);
        world.sleep(Duration::from_secs(40)).await;

        let alone = members[2].group.clone();
        let result = hosts[2].run(async move { alone.execute(100).await }).await;
        assert!(result.unwrap().is_err(), "{}", members[2].group.explain());
        members[0].count(1).await;
    });
}

#[test]
#[ignore = "long"]
fn cut_off_spare_writer_founds_no_empty_group() {
    Simulation::DEFAULT.run(async |world| {
        let hosts = world.make_hosts(4);
        let mut networks = Vec::new();
        for host in &hosts {
            networks.push(simulated(world, host).await);
        }
        let mut members = Vec::new();
        for (host, network) in hosts.iter().zip(networks) {
            let options = network.groups().builder("counter").voters(1);
            let group = host.run(async move { options.join() }).await.unwrap();
            let member = Member {
                host: host.clone(),
                network,
                group,
            };
            member.online().await;
            member.count(1).await;
            members.push(member);
        }
        // The group has one voter and two learners.
        let listed = members[0].group.members();
        let is_spare =
            |member: &&Member| listed.iter().all(|known| known.peer != member.host.peer());
        let spare = members.iter().find(is_spare).unwrap();
        for host in hosts.iter().filter(|host| host.peer() != spare.host.peer()) {
            world.cut(&spare.host, host);
        }
        world.sleep(Duration::from_secs(90)).await;
        assert!(!spare.group.is_online(), "{}", spare.group.explain());

        world.heal_all();
        spare.group.when().online().await;
        assert_eq!(spare.value().await, 4);
    });
}

#[test]
fn group_without_proof_names_the_ways_out() {
    Simulation::DEFAULT.run(async |world| {
        let hosts = world.make_hosts(2);
        let members = Setup::Volatile(1).counted_to_ten(world, &hosts).await;
        hosts[0].crash().await;
        world.sleep(Duration::from_secs(40)).await;

        let left = &members[1];
        let problems = left.network.health().problems;
        for way_out in ["group recover", "`recover_after`"] {
            left.assert_explains(way_out);
            let mut remedies = problems.iter().map(|problem| &problem.remedy);
            assert!(
                remedies.any(|remedy| remedy.contains(way_out)),
                "{problems:?}"
            );
        }
        left.recover().await;
        assert_eq!(left.value().await, 10);
    });
}

#[test]
#[ignore = "heavy"]
fn survivor_of_two_recovers_after_declared_time() {
    for_each_seed(async |world| {
        let hosts = world.make_hosts(3);
        let members = Setup::Hasty.counted_to_ten(world, &hosts[..2]).await;
        members[1].count(10).await;
        let [gone, left] = rotated(world, &members);
        let refounded = left.refounded();
        gone.host.crash().await;
        rollback::explained(world, &left.group, "voters needed").await;
        let began = world.elapsed();
        assert_eq!(within(refounded).await, 1, "the lost voter may be alive");
        let took = (world.elapsed() - began).as_secs_f64();
        assert!((9.0..15.0).contains(&took), "{took}");
        left.online().await;
        assert_eq!(left.value().await, 20);
        left.count(1).await;
        let third = Setup::Hasty.join(world, &hosts[2]).await;
        third.counts_among(2).await;
        assert_eq!((left.value().await, third.value().await), (22, 22));
    });
}

#[test]
#[ignore = "heavy"]
fn new_incarnation_proves_quorum_of_two_lost() {
    for_each_seed(async |world| {
        let hosts = world.make_hosts(2);
        let members = Setup::Volatile(2).counted_to_ten(world, &hosts).await;
        let left = &members[1];
        let refounded = left.refounded();
        hosts[0].crash().await;
        left.offline().await;
        // Without `recover_after`, elapsed time alone does not trigger recovery.
        world.sleep(Duration::from_secs(120)).await;
        left.assert_explains("may come back");
        let again = Setup::Volatile(2).join(world, &hosts[0]).await;
        assert_eq!(within(refounded).await, 0, "no lost voter can be alive");
        again.counts_among(2).await;
        assert_eq!((left.value().await, again.value().await), (11, 11));
    });
}

#[test]
#[ignore = "heavy"]
fn two_survivors_form_one_descendant() {
    for_each_seed(async |world| {
        let hosts = world.make_hosts(6);
        let members = Setup::Hasty.voting(world, &hosts[..5]).await;
        let watching = simulated(world, &hosts[5]).await;
        let observes = watching.groups().builder("counter").founders(1);
        let observer: Group<Counter> = hosts[5]
            .run(async move { observes.observe() })
            .await
            .unwrap();
        within(observer.when().online()).await;
        for member in &members {
            member.count(2).await;
        }
        let (left, gone) = members.split_at(2);
        let refounded = [left[0].refounded(), left[1].refounded()];
        for member in gone {
            member.host.crash().await;
        }
        for refounded in refounded {
            assert_eq!(within(refounded).await, 3);
        }
        for member in left {
            member.counts_among(2).await;
        }
        for member in left {
            assert_eq!(member.value().await, 12);
        }
        within(observer.when().online()).await;
        let seen = hosts[5].run(async move { observer.query(()).await });
        assert_eq!(within(seen).await.unwrap().unwrap(), 12);
    });
}

/// A member that shuts down announces its last known membership. Enough announcements prove that
/// the group cannot have moved on to other voters.
#[test]
#[ignore = "long"]
fn shutdown_beside_a_crashed_voter_gives_proof() {
    for_each_seed(async |world| {
        let hosts = world.make_hosts(3);
        let members = Setup::Volatile(3).counted_to_ten(world, &hosts).await;
        let [left, crashed, stopped] = rotated(world, &members);
        let refounded = left.refounded();
        // Without the crash, the voter that shuts down would be removed.
        crashed.host.crash().await;
        stopped.network.shutdown().await;
        let _again = Setup::Volatile(3).join(world, &crashed.host).await;
        assert_eq!(within(refounded).await, 0, "both are proven dead");
        left.online().await;
        left.count(1).await;
        assert_eq!(left.value().await, 11);
    });
}

/// Two of three voters may have promoted other voters before crashing, so only an operator can
/// start recovery.
#[test]
#[ignore = "heavy"]
fn unproven_quorum_loss_waits_for_operator() {
    for_each_seed(async |world| {
        let hosts = world.make_hosts(3);
        let members = Setup::Volatile(3).counted_to_ten(world, &hosts).await;
        let left = &members[2];
        assert_eq!(left.try_recover().await, Err(RecoverError::QuorumReachable));
        hosts[0].crash().await;
        hosts[1].crash().await;
        left.offline().await;
        let first = Setup::Volatile(3).join(world, &hosts[0]).await;
        let second = Setup::Volatile(3).join(world, &hosts[1]).await;
        world.sleep(Duration::from_secs(120)).await;
        left.assert_explains("changed the membership before they died");
        assert!(!left.group.is_online());
        assert_eq!(first.try_recover().await, Err(RecoverError::NotMember));
        let refounded = left.refounded();
        assert_eq!(left.try_recover().await, Ok(()));
        assert_eq!(within(refounded).await, 0, "both are proven dead");
        for member in [left, &first, &second] {
            member.counts_among(3).await;
        }
        assert_eq!((left.value().await, first.value().await), (13, 13));
    });
}

/// A second descendant would compete with the existing descendant and its acknowledged commands.
#[test]
#[ignore = "heavy"]
fn known_descendant_prevents_second_founding() {
    for setup in [Setup::Hasty, Setup::Volatile(2)] {
        for_each_seed(async |world| {
            let hosts = world.make_hosts(2);
            let members = setup.counted_to_ten(world, &hosts).await;
            let [other, left] = rotated(world, &members);
            let refounded = [other.refounded(), left.refounded()];
            world.cut(&hosts[0], &hosts[1]);
            other.offline().await;
            other.recover().await;
            other.count(1).await;
            world.heal_all();
            if let Setup::Volatile(_) = setup {
                let met = "another charter of the group was found";
                left.explained(world, met).await;
                world.sleep(Duration::from_secs(60)).await;
                left.assert_explains(" is running: `recover()` discards");
                assert!(!left.group.is_online());
                assert_eq!(left.try_recover().await, Ok(()));
            }
            for refounded in refounded {
                assert_eq!(within(refounded).await, 1);
            }
            left.counts_among(2).await;
            assert_eq!((left.value().await, other.value().await), (12, 12));
        });
    }
}

#[test]
#[ignore = "heavy"]
fn split_brain_supersedes_one_half() {
    for_each_seed(async |world| {
        let hosts = world.make_hosts(2);
        let members = Setup::Hasty.counted_to_ten(world, &hosts).await;
        let refounded = [members[0].refounded(), members[1].refounded()];
        world.cut(&hosts[0], &hosts[1]);
        for refounded in refounded {
            assert_eq!(within(refounded).await, 1);
        }
        for (member, more) in members.iter().zip([1, 2]) {
            member.online().await;
            member.count(more).await;
        }
        world.heal_all();
        let superseded = |member: &Member| {
            let mut events = member.group.events();
            async move {
                let superseded = |event| event == Event::Superseded;
                while !superseded(events.next().await.unwrap()) {}
            }
        };
        let lost = tokio::select! {
            biased;
            () = within(superseded(&members[0])) => 0,
            () = within(superseded(&members[1])) => 1,
        };
        let (lost, won) = (&members[lost], &members[1 - lost]);
        world.sleep(Duration::from_secs(60)).await;
        lost.assert_explains("superseded:");
        assert!(!won.explains("superseded:"), "{}", won.group.explain());
        assert_matches!(lost.execute(1).await, Err(GroupError::Superseded { .. }));
        assert_eq!(lost.try_recover().await, Err(RecoverError::Superseded));
        let (kept, lives) = (lost.group.local(Counter::value), won.value().await);
        assert_eq!(
            kept.unwrap() + lives,
            23,
            "each side has what it acknowledged"
        );
        won.count(1).await;
        lost.host.crash().await;
        let again = Setup::Hasty.join(world, &lost.host).await;
        again.counts_among(2).await;
        assert_eq!(
            (won.value().await, again.value().await),
            (lives + 2, lives + 2)
        );
    });
}

#[test]
#[ignore = "long"]
fn volatile_group_loses_state_when_all_crash() {
    for_each_seed(async |world| {
        let hosts = world.make_hosts(2);
        let members = Setup::Volatile(1).counted_to_ten(world, &hosts).await;
        members[0].host.crash().await;
        members[1].host.crash().await;
        let members = Setup::Volatile(1).voting(world, &hosts).await;
        assert_eq!(members[0].value().await, 0);
        members[1].count(1).await;
        assert_eq!(members[0].value().await, 1);
    });
}

#[test]
#[ignore = "heavy"]
fn manual_recovery_survives_founder_crash() {
    for_each_seed(async |world| {
        let hosts = world.make_hosts(3);
        let mut members = Vec::new();
        for host in &hosts {
            members.push(Setup::Durable.join(world, host).await);
        }
        for member in &members {
            member.online().await;
        }
        members[0].count(10).await;
        assert_eq!(members[2].value().await, 10);
        hosts[0].crash().await;
        hosts[1].crash().await;
        members[2].offline().await;
        world.sleep(Duration::from_secs(120)).await;
        members[2].assert_explains("waits for its members to come back");
        members[2].recover().await;
        members[2].count(1).await;
        hosts[2].crash().await;
        let left = Setup::Durable.join(world, &hosts[2]).await;
        left.online().await;
        assert_eq!(left.value().await, 11);
        // A lost member returns with its log of the ancestor charter.
        let back = Setup::Durable.join(world, &hosts[0]).await;
        let met = ["another charter of the group", "recovery:"];
        back.explained_all(world, &met).await;
        assert!(!back.group.is_online());
        assert_eq!(back.try_recover().await, Ok(()));
        back.votes_among(2).await;
        assert_eq!(back.value().await, 11);
        left.network.shutdown().await;
    });
}

/// With `recover_after` set, a group gives up on missing voters without proof, even if the group is
/// durable.
#[test]
#[ignore = "heavy"]
fn recover_after_triggers_recovery() {
    for durable in [Durability::Volatile, Durability::Required] {
        for_each_seed(async |world| {
            let hosts = world.make_hosts(3);
            let members = Setup::Declared(durable).counted_to_ten(world, &hosts).await;
            let left = &members[2];
            assert_eq!(left.value().await, 10);
            let refounded = left.refounded();
            hosts[0].crash().await;
            hosts[1].crash().await;
            left.explained_all(world, &["founded again automatically", "as declared"])
                .await;
            let began = world.elapsed();
            assert_eq!(within(refounded).await, 2, "both lost voters may be alive");
            let took = (world.elapsed() - began).as_secs_f64();
            assert!((19.0..25.0).contains(&took), "{took}");
            left.online().await;
            left.count(1).await;
            // If the returning member has a durable log of the ancestor, it waits for
            // `DECLARED` and then joins automatically.
            let back = Setup::Declared(durable).join(world, &hosts[0]).await;
            left.votes_among(2).await;
            back.counts_among(2).await;
            assert_eq!((left.value().await, back.value().await), (12, 12));
        });
    }
}
