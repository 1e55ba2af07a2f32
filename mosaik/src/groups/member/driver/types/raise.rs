//! Decides when the group's [format level](Level) rises, and proposes the raise.
//!
//! After the raise, no earlier version of mosaik can hold a replica. So the raise waits as a schema
//! migration does: all members and connected observers must have run a version with the new level for
//! `upgrade_after`, and no operator may hold the group. Each member runs that countdown, so that a new
//! leader does not begin it again.

use std::{sync::Arc, time::Duration};

use tracing::{debug, info};

use super::{
    super::{host::Host, membership::MembershipChanges, running::Running},
    upgrade::{participants, session_serials},
};
use crate::{
    compact::VecMap,
    groups::{
        machine::Entry,
        member::{
            local_member::{LocalMember, RaiseOrder, RaiseReason},
            replica::Replica,
        },
        proto::{
            level::Level,
            upgrade::{Countdown, PeerProgram, Policy, Wait},
        },
        raft::{ChangeError, Node, Proposal, Status},
    },
    id::PeerId,
    rt::{self, Instant},
};

/// Minimum time between two attempts, each of which writes a log entry and delays changes of the membership.
const RETRY: Duration = Duration::from_secs(1);
/// How long an attempt waits for the slowest member, in a group with `recover_after`.
const CATCH_UP: Duration = Duration::from_secs(1);

/// The state of a pending raise.
pub(crate) struct Raising {
    /// Whether the disk held the group when this member started, so that an earlier version may have run here.
    has_restarted: bool,
    countdown: Countdown,
    /// The origin of the countdown's clock.
    began: Instant,
    next_attempt: Instant,
    orders: Vec<RaiseOrder>,
}

impl Raising {
    pub(crate) fn new(host: &Host) -> Self {
        Self {
            has_restarted: host.held().is_some(),
            countdown: Countdown::default(),
            began: rt::now(),
            next_attempt: rt::now(),
            orders: Vec::new(),
        }
    }

    /// Publishes what the raise waits for. If it is due and this member leads, proposes it.
    pub(crate) fn advance(&mut self, host: &Host, changes: &mut MembershipChanges) {
        let Some(running) = host.running() else {
            // Without a replica, this member does not know who is absent.
            self.countdown = Countdown::default();
            return;
        };
        let next = running.replica().highest_level();
        if next == Level::V4 {
            return;
        }
        self.orders.extend(host.member().orders().raises.take_all());
        self.orders.retain(|order| !order.is_withdrawn());
        if host.member().level() >= next {
            self.answer(&Ok(()));
            self.countdown = Countdown::default();
            host.schemas().upgrade().raise = None;
            return;
        }

        let sessions = host.member().peer_sessions();
        let participants = participants(host, &sessions, |session| {
            match Level::of(session.conn.protocol()) >= next {
                true => PeerProgram::Same,
                false => PeerProgram::Other,
            }
        });
        let policy = self.policy(host, running, next);
        let elapsed = self.began.elapsed();
        let wait = self.countdown.update(elapsed, &participants, policy);
        match &wait {
            Wait::Due if rt::now() >= self.next_attempt && may_propose(host, changes) => {
                self.next_attempt = rt::now() + CATCH_UP + RETRY;
                let attempt = Attempt {
                    member: host.member().clone(),
                    replica: running.replica().clone(),
                    level: next,
                    overrides_hold: self.is_ordered(),
                    sessions: session_serials(&sessions),
                };
                // The raise takes the place of a membership change, so no old node becomes a voter meanwhile.
                changes.occupy(Box::pin(attempt.run()));
            }
            Wait::Peers(_) | Wait::Held => self.answer(&Err(wait.clone())),
            Wait::Due | Wait::Delay(_) | Wait::Failed(_) => {}
        }
        host.schemas().upgrade().raise = Some((next, wait));
    }

    fn policy(&self, host: &Host, running: &Running, next: Level) -> Policy {
        let delay = host.resolved().options.upgrade_after;
        if self.is_ordered() {
            return match needs_all_members(host.member()) {
                true => Policy::After(Duration::ZERO),
                false => Policy::Now,
            };
        }
        if host.schemas().get().state.is_held {
            return Policy::Held;
        }
        let is_needed = !self.orders.is_empty();
        let may_skip_delay = !self.has_restarted && delay != Duration::MAX;
        if is_needed || (may_skip_delay && has_no_past(host, running, next)) {
            return Policy::After(Duration::ZERO);
        }
        Policy::After(delay)
    }

    fn is_ordered(&self) -> bool {
        let mut reasons = self.orders.iter().map(|order| order.request);
        reasons.any(|reason| reason == RaiseReason::Ordered)
    }

    fn answer(&mut self, result: &Result<(), Wait>) {
        for order in self.orders.drain(..) {
            order.reply(result.clone());
        }
    }
}

/// Whether nobody can want to roll this group back, because it has no commands and the network has no older node.
fn has_no_past(host: &Host, running: &Running, next: Level) -> bool {
    let Some(node) = host.node().filter(|_| host.leads()) else {
        return false;
    };
    // Until the leader has applied an entry of its own term, its log may hold commands that it has yet to replay.
    let machine = running.machine();
    let has_applied_all = machine.applied.is_some_and(|at| at.term == node.term());
    if machine.commands || !has_applied_all {
        return false;
    }
    let catalog = host.peer_table().catalog();
    catalog
        .iter()
        .all(|entry| Level::of(entry.protocol()) >= next)
}

/// Whether no member may miss the raise. If a rollback stops the majority, `recover_after` would let such a member
/// continue from its stale log.
fn needs_all_members(member: &LocalMember) -> bool {
    member.declarations().recover_after().is_some()
}

fn may_propose(host: &Host, changes: &MembershipChanges) -> bool {
    let is_settled = host.membership().is_some_and(|known| known.committed) && !changes.is_busy();
    host.leads() && host.is_online() && is_settled && !host.is_stopping()
}

/// One attempt of the leader to raise the level. If it changes nothing, a later turn of the driver decides again.
struct Attempt {
    member: Arc<LocalMember>,
    replica: Arc<Replica>,
    level: Level,
    overrides_hold: bool,
    /// The peer sessions on which the decision rests.
    sessions: VecMap<PeerId, u64>,
}

impl Attempt {
    /// The replicas cannot check the hold for us, because the entry prevents a rollback even if they ignore it. So the
    /// leader keeps further holds out, applies its whole log, and proposes in the term in which it has found no hold.
    async fn run(self) -> Result<(), ChangeError> {
        let node = self.replica.node().ok_or(ChangeError::Stopped)?;
        let _no_holds = self.replica.lock_holds().await;
        let term = node.term();
        self.replica.fence().await?;
        if self.replica.is_held() && !self.overrides_hold {
            return Ok(());
        }
        if needs_all_members(&self.member) && !have_all_caught_up(node).await {
            debug!("a member lags too far behind for the raise");
            return Ok(());
        }
        if session_serials(&self.member.peer_sessions()) != self.sessions {
            debug!("the peers have changed since the raise became due");
            return Ok(());
        }

        info!(level = %self.level, "proposing to raise the format level");
        let proposal = Proposal {
            format: self.level.number(),
            bytes: Entry::raise(),
        };
        let outcome = async { node.propose_in(Some(term), proposal).await?.await };
        tokio::select! {
            biased;
            outcome = outcome => outcome.map(drop).map_err(|error| {
                debug!(%error, "the raise may not be committed");
                ChangeError::Unknown
            }),
            // A deposed leader may never learn the outcome.
            () = node.leads_no_longer() => Err(ChangeError::Unknown),
        }
    }
}

/// Waits for a short time until each member has all entries that are committed by now.
async fn have_all_caught_up(node: &Node) -> bool {
    let mut status = node.status();
    let committed = status.borrow().committed.map(|at| at.index);
    let has_all = |now: &Status| now.replication.values().all(|index| *index >= committed);
    matches!(
        rt::timeout(CATCH_UP, status.wait_for(has_all)).await,
        Ok(Ok(_))
    )
}

#[cfg(test)]
mod tests {
    use std::{marker::PhantomData, time::Duration};

    use crate::{
        Group, Network,
        groups::{
            Export, ExportHeader, GroupBuilder, GroupError, ImportError, Options, Upgrade,
            machine::tests::levels::{ADD, NOTE, NOTED, Noted, WITH_ANNEX},
            proto::level::Level,
        },
        sim::{Host, World},
    };

    const NAME: &str = "noted";
    /// With this `upgrade_after`, only an order or an import raises the level.
    const NEVER: Duration = Duration::MAX;

    struct Member {
        host: Host,
        network: Network,
        group: Group<Noted>,
    }

    /// Founds a group of three. Its first member speaks at most this protocol number.
    async fn found(world: &World, upgrade_after: Duration, protocol: u8) -> Vec<Member> {
        let hosts = world.make_hosts(3);
        hosts[0].__limit_protocol(protocol);
        let mut members = Vec::new();
        for host in &hosts {
            let network = host.builder("levels", &hosts).build();
            let network = host.run(network).await.unwrap().unwrap();
            let builder = GroupBuilder::<Noted> {
                groups: network.groups().clone(),
                name: NAME.into(),
                options: Options::default(),
                refused: None,
                machine: PhantomData,
            };
            let builder = builder.founders(3).upgrade_after(upgrade_after);
            // A machine takes its highest level from the host on which it is created.
            let group = host.run(async move { builder.join() }).await.unwrap();
            members.push(Member {
                host: host.clone(),
                network,
                group,
            });
        }
        for member in &members {
            member.group.when().voters(3).await;
            member.group.when().online().await;
        }
        members
    }

    impl Member {
        async fn call(&self, command: u64, argument: u64) -> Result<u64, GroupError> {
            self.group.call(command, &(argument,)).await
        }

        async fn order(&self, order: Upgrade) {
            let groups = self.network.groups();
            groups.upgrade(NAME, order, None).await.unwrap();
        }

        /// Imports a state with an annex through this member.
        async fn import(&self) -> Result<(), ImportError> {
            let selection = self.group.joined().shared.program().schemas().get();
            let export = Export {
                header: ExportHeader {
                    group: NAME.into(),
                    charter: [0; 16],
                    version: 1,
                    layout: selection.written.fingerprint(),
                    length: WITH_ANNEX.len() as u64,
                    floor: None,
                },
                state: WITH_ANNEX.into(),
            };
            let groups = self.network.groups().clone();
            let at = Some(self.host.peer());
            let imported = Box::pin(async move {
                let mut importing = groups.import(export, at, None, false).await?;
                while importing.next().await?.is_some() {}
                Ok::<(), ImportError>(())
            });
            self.host.run(imported).await.unwrap()
        }
    }

    /// A follower that has the current protocol number.
    fn follower(members: &[Member]) -> &Member {
        let mut current = members.iter().skip(1);
        current.find(|member| !member.group.is_leader()).unwrap()
    }

    async fn assert_all_have(members: &[Member], state: &Noted, level: Level) {
        for Member { group, .. } in members {
            assert_eq!(&group.read(Noted::clone).await.unwrap(), state);
            assert_eq!(group.joined().shared.format_status().level, level.number());
        }
    }

    #[test]
    fn command_above_level_is_rejected_until_raise() {
        let world = World::new(1);
        world.run(async {
            let members = found(&world, NEVER, 5).await;
            members[0].call(ADD, NOTED.sum).await.unwrap();
            for member in &members {
                let outcome = member.call(NOTE, NOTED.note).await;
                let Err(GroupError::Unsupported(why)) = &outcome else {
                    panic!("{outcome:?}");
                };
                assert_eq!(why.command, "note");
            }
            assert_all_have(&members, &Noted { note: 0, ..NOTED }, Level::V4).await;

            follower(&members).order(Upgrade::Now).await;
            for member in &members {
                member.call(NOTE, NOTED.note).await.unwrap();
            }
            assert_all_have(&members, &NOTED, Level::V5).await;
        });
    }

    #[test]
    fn group_without_commands_rises_at_once() {
        let world = World::new(1);
        world.set_limit(Duration::from_secs(60));
        world.run(async {
            for member in &found(&world, Duration::from_secs(600), 5).await {
                let mut selections = member.group.joined().shared.program().schemas().watch();
                let raised = selections.wait_for(|now| now.state.level == Level::V5);
                assert!(raised.await.is_ok());
            }
        });
    }

    #[test]
    fn import_of_annex_raises_level_without_delay() {
        let world = World::new(1);
        world.run(async {
            let members = found(&world, NEVER, 5).await;
            assert_all_have(&members, &Noted::default(), Level::V4).await;
            follower(&members).import().await.unwrap();
            assert_all_have(&members, &NOTED, Level::V5).await;
        });
    }

    #[test]
    fn import_of_annex_under_hold_names_hold() {
        let world = World::new(1);
        world.run(async {
            let members = found(&world, NEVER, 5).await;
            follower(&members).order(Upgrade::Hold).await;
            let why = follower(&members).import().await.unwrap_err().to_string();
            assert!(why.contains("held back"), "{why}");
            assert_all_have(&members, &Noted::default(), Level::V4).await;
        });
    }

    #[test]
    fn import_of_annex_beside_old_member_names_member() {
        let world = World::new(1);
        world.run(async {
            let members = found(&world, NEVER, 4).await;
            let why = follower(&members).import().await.unwrap_err().to_string();
            assert!(why.contains(&members[0].host.peer().short()), "{why}");
            assert_all_have(&members, &Noted::default(), Level::V4).await;
        });
    }
}
