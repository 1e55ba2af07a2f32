//! `mosaik restore` into a network that awaits it, and the safeguards of `--replace`.

use mosaik::{insight::Code, *};
use mosaik_tests::{extends, machines::Counter, within};

use crate::{
    remedies::{advised, until_green},
    site::Site,
    terminal::{World, run, simulate},
};

/// A network of one node.
struct Counters {
    site: Site,
}

extends!(Counters, site: Site);

impl Counters {
    async fn new(name: &str, options: fn(Builder) -> Builder) -> Self {
        let mut site = Site::new(World::new(name));
        site.add_node(options(site.builder())).await;
        Self { site }
    }

    fn group(&self, name: &str) -> Group<Counter> {
        self.nodes[0].groups().join(name)
    }

    async fn add(&self, name: &str, amount: u64) -> u64 {
        within(self.group(name).execute(amount)).await.unwrap()
    }

    /// Runs the command, and returns its notes.
    async fn check(&self, args: &[&str], code: i32, text: &str) -> String {
        let (_, found, notes) = run(self.command(args)).await;
        let notes = notes.join("\n");
        assert!(found == code && notes.contains(text), "{found}: {notes}");
        notes
    }
}

#[test]
fn restore_follows_late_groups_and_lifts_only_at_its_end() {
    simulate(async {
        let old = Counters::new("lost", |it| it).await;
        let dir = &old.path("backup");
        tokio::join!(
            old.add("child", 1),
            old.add("first", 2),
            old.add("parent", 3)
        );
        old.check(&["backup", dir], 0, "3 group(s)").await;

        let new = Counters::new("awaiting", Builder::await_restore).await;
        let [_, unsaved] = ["first", "unsaved"].map(|name| new.group(name));
        new.check(&["restore", dir, "first"], 0, "still await a restore")
            .await;
        assert_eq!(new.add("first", 10).await, 12);
        new.check(
            &["restore", dir, "--timeout", "1s"],
            1,
            "only 1 of 3 groups",
        )
        .await;
        assert!(!unsaved.is_online());

        let (node, parent) = (new.nodes[0].clone(), new.group("parent"));
        tokio::spawn(async move {
            parent.when().online().await;
            node.groups().join::<Counter>("child");
        });
        let restore = advised(&new.nodes, Code::AwaitsRestore, "restore DIR").await;
        let restore = restore.replace("DIR", dir);
        new.check(&Vec::from_iter(restore.split(' ')), 0, "no longer awaits")
            .await;
        until_green(&new.nodes, &[]).await;
        for (name, count) in [("child", 1), ("first", 12), ("unsaved", 0), ("later", 0)] {
            assert_eq!(new.add(name, 0).await, count, "{name}");
        }
    });
}

#[test]
fn waiting_network_is_lifted_without_a_backup() {
    simulate(async {
        let site = Counters::new("first start", Builder::await_restore).await;
        within(site.group("counts").when().voters(1)).await;
        site.check(
            &["backup", &site.path("backup"), "--timeout", "1s"],
            1,
            "awaits a restore",
        )
        .await;
        site.check(
            &[
                "backup",
                &site.path("backup"),
                "--timeout",
                "1s",
                "--allow-stale",
            ],
            1,
            "awaits a restore",
        )
        .await;
        site.check(&["restore"], 2, "<DIR>").await;
        let lift = advised(&site.nodes, Code::AwaitsRestore, "restore --lift").await;
        site.check(&Vec::from_iter(lift.split(' ')), 0, "no longer awaits")
            .await;
        until_green(&site.nodes, &[]).await;
        assert_eq!(site.add("counts", 1).await, 1);
    });
}

#[test]
fn replace_names_the_network_and_can_be_undone() {
    simulate(async {
        let site = Counters::new("production", |it| it).await;
        let (dir, file) = (&site.path("backup"), &site.path("export"));
        site.add("counts", 7).await;
        site.check(&["backup", dir], 0, "saved").await;
        site.check(&["group", "export", "counts", file], 0, "written")
            .await;
        site.add("counts", 1).await;
        for (verb, source) in [
            (&["restore"][..], dir),
            (&["group", "import", "counts"], file),
        ] {
            let unwritable = [source, "--replace", "--save-to", file];
            site.check(&[verb, &unwritable].concat(), 1, "--no-save")
                .await;
            assert_eq!(site.add("counts", 0).await, 8);

            let notes = site
                .check(
                    &[verb, &[source, "--replace"]].concat(),
                    0,
                    &site.world.network,
                )
                .await;
            assert_eq!(site.add("counts", 0).await, 7);
            let (_, copy) = notes
                .lines()
                .find_map(|it| it.split_once(" saved in "))
                .unwrap();
            let notes = site
                .check(
                    &[verb, &[copy, "--replace", "--no-save"]].concat(),
                    0,
                    "importing",
                )
                .await;
            assert!(!notes.contains("exporting"), "{notes}");
            assert_eq!(site.add("counts", 0).await, 8);
        }
    });
}

#[test]
#[ignore = "long"]
fn restore_without_the_mode_follows_late_groups() {
    simulate(async {
        let old = Counters::new("lost", |it| it).await;
        let dir = &old.path("backup");
        // These plain groups only look like a directory and its key.
        tokio::join!(
            old.add("keys:api", 1),
            old.add("api/1", 2),
            old.add("child", 3)
        );
        old.check(&["backup", dir], 0, "3 group(s)").await;

        let new = Counters::new("empty", |it| it).await;
        let (node, parent) = (new.nodes[0].clone(), new.group("keys:api"));
        tokio::spawn(async move {
            while parent.read(Counter::value).await.unwrap() == 0 {
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            }
            ["api/1", "child"].map(|name| node.groups().join::<Counter>(name))
        });
        new.check(&["restore", dir], 0, "is restored").await;
        assert_eq!(
            tokio::join!(new.add("api/1", 0), new.add("child", 0)),
            (2, 3)
        );
    });
}
