//! `--timeout` sets the time that the survey of a command gives each node.

use std::time::Duration;

use mosaik::{
    Ctx, Network,
    insight::OutboxFlow,
    outbox::{EffectKey, Outbox},
    sim::{Conditions, Host},
};
use mosaik_tests::{until, within};
use tokio::time::{Instant, sleep};

use crate::{
    site::{Site, Start as _},
    terminal::{Mosaik, World, run, simulate, simulation},
};

/// With this delay in each direction, even an open connection brings no answer within the default of two seconds.
const FAR: Duration = Duration::from_millis(1100);
/// With this delay, only the first answer is late, because the command must connect first.
const REMOTE: Duration = Duration::from_millis(600);
const SILENT: &str = "does not answer in time";

#[test]
fn slow_node_is_silent_unless_the_timeout_is_longer() {
    simulate(async {
        let nodes = Twins::new(FAR).await;
        for (line, if_silent) in [
            ("status", SILENT),
            ("status --may-stop twin", "may stop"),
            ("graph", "silent"),
        ] {
            let hasty = nodes.output(line).await;
            assert!(hasty.contains(if_silent), "{line}: {hasty}");
            let patient = nodes.output(&format!("{line} --timeout 10s")).await;
            assert!(!patient.contains(if_silent), "{line}: {patient}");
        }
        for (line, is_silent) in [("top --json", true), ("top --json --timeout 10s", false)] {
            let survey = nodes.start(line).out.expect("twin").await;
            assert_eq!(survey.contains(SILENT), is_silent, "{line}: {survey}");
        }
    });
}

#[test]
fn top_keeps_the_problem_of_a_node_that_has_vanished() {
    simulate(async {
        let mut site = Site::new(World::new("vanishing"));
        site.add_node(site.builder()).await;
        let host = simulation().host("doomed");
        let _doomed = site.builder().start_on(host.clone()).await;
        let mut top = site.command(&["top", "--json"]);
        let mut survey_of = async |nodes: usize| loop {
            let survey = crate::value(&top.out.line().await.unwrap());
            if survey["nodes"].as_array().unwrap().len() == nodes {
                break survey;
            }
        };
        within(survey_of(2)).await;
        within(host.kill()).await;
        let problems = within(survey_of(1)).await["problems"].to_string();
        assert!(problems.contains("node_silent"), "{problems}");
    });
}

#[test]
fn short_timeout_silences_a_node_that_meets_the_default() {
    simulate(async {
        let nodes = Twins::new(Duration::from_millis(200)).await;
        for (line, if_silent) in [("status", SILENT), ("graph", "silent")] {
            let usual = nodes.output(line).await;
            assert!(!usual.contains(if_silent), "{line}: {usual}");
            let hasty = nodes.output(&format!("{line} --timeout 300ms")).await;
            assert!(hasty.contains(if_silent), "{line}: {hasty}");
        }
    });
}

#[test]
fn outbox_list_has_the_report_of_a_slow_leader_only_with_a_timeout() {
    simulate(async {
        let nodes = Twins::new(Duration::from_millis(1)).await;
        within(Letters::join(&nodes.slow).post()).await.unwrap();
        until(|| {
            let groups = nodes.slow.status().groups;
            let mut outboxes = groups.iter().flat_map(|group| &group.outboxes);
            outboxes.any(|outbox| outbox.flow == OutboxFlow::Down)
        })
        .await;
        for (line, flow) in [
            ("outbox list --timeout 10s", "down"),
            ("outbox list", "unknown"),
        ] {
            let command = nodes.start(line);
            // The leader stalls from just before the survey, which follows a search of one second.
            sleep(Duration::from_millis(900)).await;
            nodes.slow_host.pause();
            sleep(Duration::from_secs(3)).await;
            nodes.slow_host.resume();
            let (listed, code, notes) = run(command).await;
            assert_eq!(code, 0, "{line}: {notes:#?}");
            let expected = format!("letters unsent → (effect): {flow},");
            assert!(listed[0].starts_with(&expected), "{line}: {listed:#?}");
        }
    });
}

/// These commands have a longer default for their other waits, which must not reach the survey.
#[test]
fn timeout_only_lengthens_the_survey_of_a_listing() {
    simulate(async {
        let nodes = Twins::new(FAR).await;
        for line in ["topic list", "outbox list"] {
            let usual = nodes.time_to_first_note(line).await;
            for (timeout, expected) in [
                ("2s", usual),
                ("3s", usual + Duration::from_secs(1)),
                ("1s", usual),
            ] {
                let line = format!("{line} --timeout {timeout}");
                let took = nodes.time_to_first_note(&line).await;
                // The search for peers varies with the jitter of the links.
                let error = took.abs_diff(expected);
                assert!(
                    error.as_millis() < 100,
                    "{line}: {took:?}, not {expected:?}"
                );
            }
        }
    });
}

/// A name stands for the only node of that name that answers. So a command notices the slow twin only if it waits.
#[test]
fn name_of_a_slow_node_counts_only_with_a_timeout() {
    simulate(async {
        let nodes = Twins::new(REMOTE).await;
        let quick = &nodes.site.nodes[0];
        within(Letters::join(quick).when().online()).await;
        let boxes = Postbox::group_builder(quick).host_keys();
        within(boxes.create(1)).await.unwrap();
        let file = nodes.site.path("letters");
        nodes.output(&format!("group export letters {file}")).await;

        // Without the timeout, an order reaches the quick twin. The orders that could change the group come last.
        for line in [
            "explain twin",
            "call letters post --at twin",
            "group export letters FILE --at twin",
            "keyed move boxes/1 --from twin",
            "group import letters FILE --at twin",
            "group repair letters --from twin",
            "group transfer letters --to twin",
            "group remove letters twin",
            "group recover letters --at twin --yes",
            "drain twin",
        ] {
            let line = line.replace("FILE", &file);
            let patient = nodes.output(&format!("{line} --timeout 10s")).await;
            assert!(patient.contains("fits several nodes"), "{line}: {patient}");
            assert!(!patient.contains("(does not answer)"), "{line}: {patient}");
            let hasty = nodes.output(&line).await;
            assert!(!hasty.contains("fits several nodes"), "{line}: {hasty}");
        }
    });
}

#[mosaik::group(name = "letters", founders = 1)]
#[derive(Default)]
struct Letters {
    #[outbox(run = refuse)]
    unsent: Outbox<u8>,
}

#[mosaik::group]
impl Letters {
    #[command]
    fn post(&mut self, ctx: &Ctx) {
        self.unsent.send(ctx, 1);
    }
}

async fn refuse(_: EffectKey, _: u8) -> Result<(), String> {
    Err("no stamp".into())
}

#[mosaik::group(name = "boxes", per = u32, founders = 1)]
#[derive(Default)]
struct Postbox {
    letters: u64,
}

#[mosaik::group]
impl Postbox {
    #[command]
    fn drop_in(&mut self) {
        self.letters += 1;
    }
}

/// Two nodes that are both called `twin`. One of them is far away from each command.
struct Twins {
    site: Site,
    slow: Network,
    slow_host: Host,
    latency: Duration,
}

impl Twins {
    async fn new(latency: Duration) -> Self {
        let mut site = Site::new(World::new("surveys"));
        let quick = site.add_node(site.durable().name("twin")).await;
        let slow_host = simulation().host("slow");
        let slow = site
            .builder()
            .name("twin")
            .start_on(slow_host.clone())
            .await;
        until(|| quick.discovery().catalog().len() == 1).await;
        Self {
            site,
            slow,
            slow_host,
            latency,
        }
    }

    fn start(&self, line: &str) -> Mosaik {
        let command = self.site.command(&Vec::from_iter(line.split(' ')));
        let far = Conditions {
            latency: self.latency,
            ..Conditions::default()
        };
        simulation().set_link(&command.host, &self.slow_host, Some(far.clone()));
        simulation().set_link(&self.slow_host, &command.host, Some(far));
        command
    }

    /// Returns all that a command prints.
    async fn output(&self, line: &str) -> String {
        let (out, _, err) = run(self.start(line)).await;
        [out, err].concat().join("\n")
    }

    async fn time_to_first_note(&self, line: &str) -> Duration {
        let began = Instant::now();
        let mut command = self.start(line);
        // The notice of a long wait comes at a fixed time, whatever the survey takes.
        while command
            .err
            .line()
            .await
            .expect("a note")
            .contains("waiting for")
        {}
        let took = began.elapsed();
        assert_eq!(command.code().await, 0, "{line}");
        took
    }
}
