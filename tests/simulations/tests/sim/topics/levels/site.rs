//! A topic whose three members can restart with the old or the new version of mosaik.

use std::{cell::RefCell, ops::RangeInclusive, rc::Rc, time::Duration};

use futures::{FutureExt as _, future::pending};
use mosaik::{
    cli::{Console, simulate_with},
    groups::{Upgrade, UpgradeError},
    insight::{FormatStatus, TopicStatus},
    sim::{Host, World},
    topics::{ReadError, TopicMember},
};
use mosaik_tests::within;

use crate::{
    outbox::site::{Program, SIMULATION, WAIT, member_hosts, require},
    topics::store::{GROUP, Store, item, member},
};

/// The protocol number of version 0.1.4, which is also its format level.
pub(in crate::topics) const OLD: u8 = 4;
/// The protocol number and the format level of this build.
pub(in crate::topics) const NEW: u8 = 5;
/// The last member is old, which keeps a new topic from rising at once.
pub(in crate::topics) const MIXED: [u8; 3] = [NEW, NEW, OLD];

/// The `upgrade_after` of [`HASTY`]. The default is longer than any scenario.
pub(in crate::topics) const DELAY: Duration = Duration::from_secs(8);
/// The seconds after which a raise would have come. A quiesced group checks its countdown only every 10 s.
pub(in crate::topics) const PATIENCE: u64 = 20;
pub(in crate::topics) const RECOVER_AFTER: Duration = Duration::from_secs(30);

pub(in crate::topics) const HASTY: Program<TopicMember> =
    |seat| member(seat).upgrade_after(DELAY).join();
pub(in crate::topics) const RECOVERING: Program<TopicMember> =
    |seat| member(seat).recover_after(RECOVER_AFTER).join();

pub(in crate::topics) type Topic = Store<TopicMember>;

/// Runs a scenario with a topic whose founders have these protocol numbers.
pub(in crate::topics) fn with_versions(
    protocols: [u8; 3],
    program: Program<TopicMember>,
    scenario: impl AsyncFnOnce(&Topic),
) {
    SIMULATION.run_and_compare(async |world: &World| {
        let topic = Topic::on_versions(world, protocols, program).await;
        tokio::time::timeout(Duration::from_secs(400), Box::pin(scenario(&topic)))
            .await
            .expect("the scenario hangs");
        topic
    });
}

impl Topic {
    pub(in crate::topics) async fn on_versions(
        world: &World,
        protocols: [u8; 3],
        program: Program<TopicMember>,
    ) -> Self {
        let hosts = member_hosts(world, GROUP, protocols.len());
        for (host, protocol) in hosts.iter().zip(protocols) {
            host.__limit_protocol(protocol);
        }
        Self::open(world, hosts.len(), program, |builder| {
            builder.data_dir("data")
        })
        .await
    }

    /// Starts a version on a host, and first shuts its node down if it has one. The member may never come online.
    pub(in crate::topics) async fn restart(
        &self,
        host: &Host,
        protocol: u8,
        program: Program<TopicMember>,
    ) {
        if host.is_up() {
            self.stop(host).await;
        }
        host.__limit_protocol(protocol);
        self.launch(host, program).await;
    }

    /// Cuts the power of all members, so that none takes a last snapshot, and starts a version on their data.
    pub(in crate::topics) async fn restart_all(&self, protocol: u8, program: Program<TopicMember>) {
        self.crash().await;
        for host in &self.hosts {
            self.restart(host, protocol, program).await;
        }
    }

    /// Gives one host the new version, and waits until all running members are online.
    pub(in crate::topics) async fn upgrade(&self, host: &Host, program: Program<TopicMember>) {
        self.restart(host, NEW, program).await;
        self.until_online().await;
    }

    pub(in crate::topics) async fn give_lead(&self, host: &Host) {
        WAIT.retry("another leader", async || {
            if self.leader().await.host.peer() == host.peer() {
                return Ok(());
            }
            let transfer = self.desk.groups().transfer(GROUP, Some(host.peer()), None);
            Err(format!("{:?}", transfer.await))
        })
        .await;
    }

    /// Gives an order from a node with the new version.
    pub(in crate::topics) async fn order(&self, order: Upgrade) -> Result<u32, UpgradeError> {
        self.desk.groups().upgrade(GROUP, order, None).await
    }

    /// Repeats an order until the leader confirms it.
    pub(in crate::topics) async fn insist_on(&self, order: Upgrade) {
        WAIT.retry("a confirmed order", async || {
            self.order(order).await.map_err(|error| error.to_string())
        })
        .await;
    }

    /// Stores each item once, even if the producer has yet to notice that its member has restarted.
    pub(in crate::topics) async fn append(&self, numbers: RangeInclusive<u64>) {
        for number in numbers {
            WAIT.retry("an acknowledgement", async || {
                let sent = self.producer.send_once(number, item(number)).await;
                sent.map_err(|error| error.to_string())
            })
            .await;
        }
    }

    /// Reads the numbers of all items, from the oldest to the one with the number `last`.
    pub(in crate::topics) async fn read_through(&self, last: u64) -> Vec<u64> {
        let mut reader = self.reader().build();
        let mut numbers = Vec::new();
        while numbers.last() != Some(&last) {
            match within(reader.recv()).await {
                Ok((received, _)) => numbers.push(received.number),
                // A member that has just started may not have found its segments yet.
                Err(ReadError::Missing { .. }) => {}
                Err(error) => panic!("after {numbers:?}: {error}"),
            }
        }
        numbers
    }

    pub(in crate::topics) async fn check_items(&self, last: u64) {
        assert_eq!(self.read_through(last).await, Vec::from_iter(1..=last));
    }

    pub(in crate::topics) fn format_on(&self, host: &Host) -> FormatStatus {
        let status = self.node(host).seat.status().topic;
        status.expect("a member with a replica").format
    }

    /// Waits until the status of the topic on one host meets a condition.
    pub(in crate::topics) async fn until_status(
        &self,
        host: &Host,
        what: &str,
        holds: impl Fn(&TopicStatus) -> bool,
    ) {
        self.until_ok(what, || {
            let status = self.node(host).seat.status().topic;
            require(status.as_ref().is_some_and(&holds), (host, &status))
        })
        .await;
    }

    /// Waits until all running members have applied the raise, and are online.
    pub(in crate::topics) async fn until_raised(&self) {
        for node in self.running() {
            self.until_status(&node.host, "the raise", |status| status.format.level == NEW)
                .await;
        }
        self.until_online().await;
    }

    /// Waits until all running members have this offset, and leaves them time to store that it is committed.
    pub(in crate::topics) async fn until_replicated(&self, last: u64) {
        for node in self.running() {
            self.until_status(&node.host, "the last item", |status| status.last == last)
                .await;
        }
        self.pass(2).await;
    }

    /// Waits until a member has stopped for good, and returns the reason.
    pub(in crate::topics) async fn until_stopped(&self, host: &Host) -> String {
        let closed = self.node(host).handle.when().closed();
        within(closed).await
    }

    #[track_caller]
    pub(in crate::topics) fn check_level(&self, level: u8) {
        for node in self.running() {
            assert_eq!(self.format_on(&node.host).level, level, "{:?}", node.host);
        }
    }

    /// Runs the `mosaik` command, and returns its exit code and its output. `on_note` gets each message of standard error.
    pub(in crate::topics) async fn output_of(
        &self,
        line: &str,
        on_note: impl Fn(&str) + 'static,
    ) -> (u8, String) {
        let output = Rc::new(RefCell::new(String::new()));
        let printed = Rc::clone(&output);
        let console = Console {
            stdin: pending::<Vec<u8>>().boxed().shared(),
            stdout: Box::new(move |text: &str| printed.borrow_mut().extend([text, "\n"])),
            stderr: Box::new(on_note),
        };
        let line = self.addressed(line);
        let args = Vec::from_iter(line.split(' '));
        let host = self.world.host("operator");
        let code = simulate_with(&host, &args, console, pending::<()>().boxed()).await;
        (code.unwrap(), output.take())
    }
}
