//! What the CLI says about a group whose replicas have stopped or are missing, or whose commands panic.

use mosaik::Network;
use mosaik_tests::within;
use tokio::time::{Duration, Instant};

use crate::{
    site::{Site, Start as _},
    terminal::{World, run, simulate},
};

macro_rules! release {
    ($module:ident, $name:literal, $($commands:tt)*) => {
        mod $module {
            #[mosaik::group(name = $name, founders = 3)]
            #[derive(Default)]
            pub(super) struct Till(u64);

            #[mosaik::group]
            impl Till {
                #[command]
                pub(super) fn divide(&mut self, by: u64) {
                    self.0 /= by;
                }

                $($commands)*
            }
        }
    };
}

release!(
    full,
    "full till",
    #[command]
    pub(super) fn add(&mut self) {
        self.0 += 1;
    }
);
release!(reduced, "reduced till",);

async fn three_members() -> (Site, full::TillGroup) {
    let mut site = Site::new(World::new("stopped replicas"));
    let mut tills = Vec::new();
    for _ in 0..3 {
        let node = site.add_node(site.durable()).await;
        tills.push(full::TillGroup::from(
            full::Till::group_builder(&node).named("till").join(),
        ));
    }
    for till in &tills {
        within(till.when().online()).await;
    }
    (site, tills.remove(0))
}

/// Restarts a node with a release whose types cannot read its data.
async fn break_member(site: &mut Site, at: usize) {
    let node = restart(site, at).await;
    let unfit = node
        .groups()
        .builder::<mosaik_tests::machines::Counter>("till");
    within(unfit.founders(3).join().execute(1))
        .await
        .unwrap_err();
}

async fn restart(site: &mut Site, at: usize) -> Network {
    site.nodes.remove(at).shutdown().await;
    let node = site
        .builder()
        .data_dir(site.path(&format!("data{at}")))
        .start()
        .await;
    site.nodes.insert(at, node.clone());
    node
}

async fn check_fails_soon(site: &Site, args: &[&str], words: &str) {
    let began = Instant::now();
    let (_, code, notes) = run(site.command(args)).await;
    assert_eq!(code, 1, "{args:?}: {notes:#?}");
    assert!(notes.concat().contains(words), "{args:?}: {notes:#?}");
    let took = began.elapsed();
    assert!(took < Duration::from_secs(8), "{args:?}: {took:?}");
}

#[test]
fn wait_for_stopped_voter_fails_at_once() {
    simulate(async {
        let (mut site, till) = three_members().await;
        // The voter returns with a release that lacks a command in the log.
        site.nodes[2].shutdown().await;
        within(till.add()).await.unwrap();
        let node = restart(&mut site, 2).await;
        let _till = reduced::Till::group_builder(&node).named("till").join();
        let words = format!(
            "{} has stopped for good",
            site.nodes[2].local().id().short()
        );
        check_fails_soon(&site, &["group", "wait", "till"], &words).await;
    });
}

#[test]
#[ignore = "long"]
fn waits_for_wholly_stopped_group_fail_at_once() {
    simulate(async {
        let (mut site, till) = three_members().await;
        within(till.add()).await.unwrap();
        let [file, saved, unsaved] = ["export", "saved", "unsaved"].map(|name| site.path(name));
        for args in [&["group", "export", "till", &file][..], &["backup", &saved]] {
            assert_eq!(site.command(args).code().await, 0);
        }
        for at in 0..3 {
            break_member(&mut site, at).await;
        }
        for args in [
            &["group", "wait", "till"][..],
            &["group", "import", "till", &file],
            &["backup", &unsaved],
            &["restore", &saved],
            &["call", "till", "add", "--write"],
            &["follow", "till"],
        ] {
            check_fails_soon(&site, args, "has stopped for good").await;
        }
    });
}

#[test]
#[ignore = "long"]
fn wait_names_missing_voter_until_it_returns_without_an_unused_command() {
    simulate(async {
        let (mut site, till) = three_members().await;
        within(till.divide(1)).await.unwrap();
        site.nodes[2].shutdown().await;
        let mut wait = site.command(&["group", "wait", "till"]);
        let notice = wait.err.expect("waiting for `till`").await;
        assert!(
            notice.contains(&site.nodes[2].local().id().short()),
            "{notice}"
        );
        let node = restart(&mut site, 2).await;
        let _till = reduced::Till::group_builder(&node).named("till").join();
        assert_eq!(wait.code().await, 0);
    });
}

#[test]
#[ignore = "long"]
fn slow_subcommands_say_what_they_wait_for() {
    simulate(async {
        let (site, _till) = three_members().await;
        let file = site.path("export");
        assert_eq!(
            site.command(&["group", "export", "till", &file])
                .code()
                .await,
            0
        );
        for node in &site.nodes[1..] {
            node.shutdown().await;
        }
        for (args, words) in [
            (
                &["group", "wait", "tlil"][..],
                "waiting for `tlil`: no node that takes part is known",
            ),
            (
                &["group", "import", "till", &file],
                "waiting for a working member of `till`",
            ),
            (&["call", "till", "add", "--write"], "mosaik: waiting for "),
        ] {
            site.command(args).err.expect(words).await;
        }
    });
}

#[test]
fn status_lists_each_panicking_method_once() {
    simulate(async {
        let (site, till) = three_members().await;
        for _ in 0..2 {
            within(till.divide(0)).await.unwrap_err();
        }
        let (lines, code, notes) = run(site.command(&["status"])).await;
        assert_eq!(code, 0, "{lines:#?} {notes:#?}");
        let text = lines.join("\n");
        assert_eq!(
            text.matches("group `till`: `divide` has panicked 2 time(s)")
                .count(),
            1,
            "{text}"
        );
    });
}

#[test]
fn backup_without_key_advises_its_own_option() {
    simulate(async {
        let mut site = Site::new(World::new("keyless"));
        let node = site.add_node(site.durable()).await;
        let till = full::TillGroup::from(
            full::Till::group_builder(&node)
                .founders(1)
                .key("sesame")
                .join(),
        );
        within(till.add()).await.unwrap();
        check_fails_soon(&site, &["backup", &site.path("saved")], "`--keys FILE`").await;
    });
}
