//! `mosaik group pause` and `unpause`, and `--paused` for `restore` and `import`.

use std::{cell::Cell, time::Duration};

use futures::future::{join_all, pending};
use mosaik::{
    Builder, Ctx,
    groups::Lead,
    insight::Code,
    outbox::{EffectKey, Outbox},
};
use mosaik_tests::{Wait, extends, within};
use tokio::time::timeout;

use crate::{
    remedies::advised,
    site::Site,
    terminal::{World, run, simulate, simulation},
};

/// Longer than timers wait for leader tasks that do not start.
const A_WHILE: Duration = Duration::from_secs(7);

thread_local! {
    /// The number of effects and of leader tasks that have begun.
    static BEGUN: Cell<u64> = const { Cell::new(0) };
    /// The number of leader tasks that are running.
    static RUNNING: Cell<u64> = const { Cell::new(0) };
}

#[mosaik::group(name = "paused chain")]
#[derive(Default)]
struct Chain {
    height: u64,
    #[outbox(run = publish)]
    notices: Outbox<u64>,
}

async fn publish(_key: EffectKey, _notice: u64) -> anyhow::Result<()> {
    BEGUN.set(BEGUN.get() + 1);
    Ok(())
}

#[mosaik::group]
impl Chain {
    #[command]
    fn announce(&mut self, ctx: &Ctx) {
        self.notices.send(ctx, self.height);
    }

    #[query]
    fn progress(&self) -> (u64, usize) {
        (self.height, self.notices.len())
    }

    #[timer(every = "1s")]
    fn seal(&mut self) {
        self.height += 1;
    }

    #[lead]
    async fn watch(_lead: Lead<Self>) {
        BEGUN.set(BEGUN.get() + 1);
        RUNNING.set(RUNNING.get() + 1);
        let _running = Running;
        pending::<()>().await;
    }
}

struct Running;

impl Drop for Running {
    fn drop(&mut self) {
        RUNNING.set(RUNNING.get() - 1);
    }
}

struct Chains {
    site: Site,
    members: Vec<ChainGroup>,
}

extends!(Chains, site: Site);

impl Chains {
    async fn start(mut site: Site, count: usize, options: fn(Builder) -> Builder) -> Self {
        let mut members = Vec::new();
        for _ in 0..count {
            members.push(Chain::join(&site.add_node(options(site.durable())).await));
        }
        Self { site, members }
    }

    async fn progress(&self) -> (u64, usize) {
        within(self.members[0].when().online()).await;
        within(self.members[0].progress()).await.unwrap()
    }

    /// Pauses the group, and queues an effect. Returns the progress and the value of `BEGUN`, which must both stay.
    async fn pause(&self) -> ((u64, usize), u64) {
        self.until_active(0).await;
        succeed(self, &["group", "pause", "paused chain"]).await;
        let begun = BEGUN.get();
        within(self.members[0].announce()).await.unwrap();
        let progress = self.progress().await;
        assert_eq!(progress.1, 1);
        (progress, begun)
    }

    async fn check_still(&self, expected: ((u64, usize), u64)) {
        within(self.members[0].when().online()).await;
        simulation().sleep(A_WHILE).await;
        assert_eq!((self.progress().await, BEGUN.get()), expected);
        assert_eq!(RUNNING.get(), 0);
    }

    async fn unpause(&self) {
        let (height, _) = self.progress().await;
        let remedy = advised(&self.nodes, Code::GroupPaused, "group unpause").await;
        assert!(remedy.contains("paused chain"), "{remedy}");
        succeed(self, &["group", "unpause", "paused chain"]).await;
        self.until_active(height).await;
        let problems = self.nodes[0].health().problems;
        assert!(
            problems
                .iter()
                .all(|problem| problem.code != Code::GroupPaused)
        );
    }

    /// Waits until the timer has passed `height`, the outbox is empty, and the task runs.
    async fn until_active(&self, height: u64) {
        let is_active = async || {
            let (reached, backlog) = self.progress().await;
            reached > height && backlog == 0 && RUNNING.get() == 1
        };
        Wait::DEFAULT.until_async(is_active).await;
    }
}

/// Returns the standard output.
async fn succeed(site: &Site, args: &[&str]) -> String {
    let (out, code, err) = run(site.command(args)).await;
    assert_eq!(code, 0, "{err:#?}");
    out.join("\n")
}

#[test]
#[ignore = "long"]
fn pause_outlasts_election_snapshot_and_restart() {
    simulate(async {
        let chains = Chains::start(Site::new(World::new("pause")), 3, |builder| builder).await;
        within(chains.members[0].when().voters(3)).await;
        let paused = chains.pause().await;
        succeed(&chains, &["group", "transfer", "paused chain"]).await;
        chains.check_still(paused).await;
        let outboxes = succeed(&chains, &["outbox", "list"]).await;
        assert!(outboxes.contains("its group is paused"), "{outboxes}");

        // After this, only the snapshots know of the pause.
        succeed(&chains, &["group", "compact", "paused chain"]).await;
        let mut site = chains.site;
        let stopped = std::mem::take(&mut site.nodes);
        join_all(stopped.iter().map(|node| node.shutdown())).await;
        let chains = Chains::start(site, 3, |builder| builder).await;
        chains.check_still(paused).await;
        chains.unpause().await;
    });
}

#[test]
fn paused_restore_and_import_run_nothing_on_the_old_state() {
    simulate(async {
        let lost = Chains::start(Site::new(World::new("lost")), 1, |builder| builder).await;
        let (saved, begun) = lost.pause().await;
        let backup = &lost.path("backup");
        let export = &lost.path("export");
        succeed(&lost, &["backup", backup]).await;
        succeed(&lost, &["group", "export", "paused chain", export]).await;

        let site = Site::new(World::new("restored"));
        let chains = Chains::start(site, 1, Builder::await_restore).await;
        succeed(&chains, &["restore", backup, "--paused"]).await;
        chains.check_still((saved, begun)).await;
        chains.unpause().await;

        // The group is running now, and the saved timer is long overdue.
        let begun = BEGUN.get();
        let import = [
            "group",
            "import",
            "paused chain",
            export,
            "--paused",
            "--replace",
            "--no-save",
        ];
        succeed(&chains, &import).await;
        chains.check_still((saved, begun)).await;
        chains.unpause().await;
    });
}

#[test]
fn paused_import_is_logged_and_reported() {
    simulate(async {
        let chains = Chains::start(Site::new(World::new("paused")), 1, |builder| builder).await;
        chains.until_active(0).await;
        let backup = &chains.path("backup");
        let export = &chains.path("export");
        succeed(&chains, &["backup", backup]).await;
        succeed(&chains, &["group", "export", "paused chain", export]).await;
        let says_paused = async |verb: &[&str]| {
            let args = [verb, &["--replace", "--no-save"]].concat();
            let (_, code, notes) = run(chains.command(&args)).await;
            assert_eq!(code, 0, "{notes:#?}");
            notes.concat().contains("`paused chain` is paused")
        };
        let import = ["group", "import", "paused chain", export];
        assert!(!says_paused(&import).await);

        let mut log = chains.command(&["group", "log", "paused chain", "--follow"]);
        log.out.expect("(timers)").await;
        assert!(says_paused(&["group", "import", "paused chain", export, "--paused"]).await);
        log.out.expect(r#"(import) {"paused":true}"#).await;

        assert!(says_paused(&import).await);
        assert!(says_paused(&["restore", backup]).await);
    });
}

#[test]
fn repeated_restore_pauses_the_groups_that_it_skips() {
    simulate(async {
        let lost = Chains::start(Site::new(World::new("lost")), 1, |builder| builder).await;
        lost.pause().await;
        let backup = &lost.path("backup");
        succeed(&lost, &["backup", backup]).await;

        let site = Site::new(World::new("restored"));
        let chains = Chains::start(site, 1, Builder::await_restore).await;
        succeed(&chains, &["restore", backup]).await;
        chains.until_active(0).await;
        let results = succeed(&chains, &["restore", backup, "--paused"]).await;
        assert!(results.contains("already restored"), "{results}");
        let paused = (chains.progress().await, BEGUN.get());
        chains.check_still(paused).await;
    });
}

#[mosaik::stream(name = "paused chores", retain = "1h", join = tag("paused chores"))]
#[derive(Clone, Debug, PartialEq)]
struct Chore(u64);

#[test]
fn paused_topic_takes_messages_and_holds_delayed_ones_back() {
    simulate(async {
        let mut site = Site::new(World::new("paused topic"));
        let node = site.add_node(site.durable().tags(["paused chores"])).await;
        let producer = Chore::producer(&node);
        let mut consumer = Chore::consumer(&node);
        within(producer.send(Chore(0))).await.unwrap();
        assert_eq!(within(consumer.recv()).await.unwrap().0, Chore(0));
        succeed(&site, &["group", "pause", "topic:paused chores"]).await;

        let delayed = producer.send_after(Duration::from_secs(1), Chore(2));
        within(delayed).await.unwrap();
        within(producer.send(Chore(1))).await.unwrap();
        assert_eq!(within(consumer.recv()).await.unwrap().0, Chore(1));
        assert!(timeout(A_WHILE, consumer.recv()).await.is_err());
        succeed(&site, &["group", "unpause", "topic:paused chores"]).await;
        assert_eq!(within(consumer.recv()).await.unwrap().0, Chore(2));
    });
}

#[test]
fn paused_topic_takes_its_first_message() {
    simulate(async {
        let mut site = Site::new(World::new("unused topic"));
        let node = site.add_node(site.durable().tags(["paused chores"])).await;
        let name = "topic:paused chores";
        let (_, code, notes) = run(site.command(&["group", "pause", name])).await;
        assert_eq!(code, 0, "{notes:#?}");
        assert!(notes.concat().contains("delayed messages"), "{notes:#?}");

        let producer = Chore::producer(&node);
        within(producer.send(Chore(0))).await.unwrap();

        succeed(&site, &["group", "unpause", name]).await;
        let (_, code, notes) = run(site.command(&["group", "unpause", name])).await;
        assert_eq!(code, 0, "{notes:#?}");
        assert!(notes.concat().contains("is not paused"), "{notes:#?}");
    });
}
