//! An operator sees a stuck outbox everywhere, and mends it.

use std::sync::atomic::Ordering::Relaxed;

use mosaik::{
    Ctx,
    insight::{Code, OutboxFlow},
    outbox::{EffectKey, Outbox},
};
use mosaik_tests::within;
use serde_json::json;

use super::{Banks, IS_FIXED, POISON};
use crate::{remedies::until_green, terminal::simulate};

#[mosaik::group(name = "mailer")]
#[derive(Default)]
struct Mailer {
    #[outbox(run = refuse)]
    mails: Outbox<u128>,
}

#[mosaik::group]
impl Mailer {
    #[command]
    fn mail(&mut self, ctx: &Ctx) {
        self.mails.send(ctx, u128::MAX);
    }
}

async fn refuse(_: EffectKey, _: u128) -> Result<(), String> {
    Err("no server".into())
}

#[test]
#[ignore = "long"]
fn blocked_link_is_shown_skipped_and_retried() {
    simulate(async {
        let site = Banks::new(2).await;
        for amount in [1, POISON, POISON, 4] {
            site.pay(0, amount).await;
        }
        site.until_outbox("b0", |it| it.flow == OutboxFlow::Blocked && it.backlog == 3)
            .await;
        let (list, show, status, graph, early, call, schema, state, store) = tokio::join!(
            site.run(0, &["outbox", "list"]),
            site.run(
                0,
                &["outbox", "show", "b0", "wires", "--limit", "2", "--json"]
            ),
            site.run(1, &["status"]),
            site.run(0, &["graph"]),
            site.run(1, &["outbox", "skip", "b0", "wires", "4"]),
            site.run(1, &["call", "b0", "outbox.list"]),
            site.run(0, &["schema", "b0"]),
            site.run(1, &["follow", "b0", "--state", "--json"]),
            site.run(1, &["get", "b0"]),
        );
        list.has("b0 wires → b1: blocked, 4 sent, backlog 3")
            .has("poisoned")
            .has("b1 wires → b0: flowing");
        assert_eq!(show.has("--from 4").json()["value"], POISON.to_string());
        status.has("b0.wires  b1  fault  blocked");
        graph.has("backlog 3").has("blocked");
        early.has("next message, which is 2");
        call.has("its queries are `books`, and its commands are `credit`, `pay`");
        assert!(!schema.has("with outbox wires").all.contains("outbox.list"));
        assert_eq!(
            state.has("declares no events").json()["state"]["wires"]["messages"],
            json!([POISON.to_string(), POISON.to_string(), "4"])
        );
        store.has("is a group, and no store");
        assert!(
            site.nodes[0]
                .explain()
                .to_string()
                .contains("outbox `wires` to `b1` is blocked")
        );

        let metrics = site.nodes[0].metrics();
        assert!(metrics.contains(r#"alert="OutboxStuck""#), "{metrics}");
        for (name, value) in [
            ("is_flowing", 0),
            ("sent_messages", 4),
            ("backlog_messages", 3),
            ("backlog_bytes", 5),
        ] {
            let (name, end) = (
                format!("mosaik_outbox_{name}"),
                format!(r#"group="b0",outbox="wires"}} {value}"#),
            );
            assert!(
                metrics
                    .lines()
                    .any(|it| it.starts_with(&name) && it.ends_with(&end)),
                "{name}: {metrics}"
            );
        }

        let skipped = site
            .run(0, &["outbox", "skip", "b0", "wires", "2", "--json"])
            .await;
        assert_eq!(skipped.json(), show.json());
        site.until_outbox("b0", |it| it.to_string().contains("message 3 has"))
            .await;
        IS_FIXED.store(true, Relaxed);
        site.follow(Code::OutboxBlocked, "outbox retry", "")
            .await
            .has("message 3 runs again");
        assert_eq!(site.settled().await, [-5 - 2 * POISON, 5 + POISON]);
        until_green(&site.nodes, &[]).await;
    });
}

#[test]
fn failing_effect_is_down_and_is_no_link() {
    simulate(async {
        let site = Banks::new(0).await;
        let mailer = MailerGroup::from(
            Mailer::group_builder(&site.nodes[0])
                .key("other")
                .founders(1)
                .join(),
        );
        within(mailer.mail()).await.unwrap();
        site.until_flow("mailer", OutboxFlow::Down).await;
        let (keys, dir) = (site.path("keys"), site.path("backup"));
        std::fs::write(&keys, r#"{"mailer": "other"}"#).unwrap();
        let keyed = async |args: &[&str]| {
            site.run(0, &[args, &["--keys", &keys, "--json"]].concat())
                .await
        };
        let backup = ["backup", &dir];
        let (list, keyless, backup) = tokio::join!(
            keyed(&["outbox", "list"]),
            site.run(1, &["outbox", "list", "--timeout", "1s"]),
            keyed(&backup)
        );
        assert_eq!(list.json()["flow"], "down");
        keyless.has("the list lacks 1 group");
        assert_eq!(backup.json().get("links"), None);
        keyed(&["outbox", "skip", "mailer", "mails", "1"])
            .await
            .has(&u128::MAX.to_string());
        site.until_outbox("mailer", |it| it.backlog == 0).await;
        until_green(&site.nodes, &[]).await;
    });
}

#[test]
fn sender_restored_alone_resumes_at_the_proposal() {
    simulate(async {
        let site = Banks::new(2).await;
        let (dir, broken) = (site.path("backup"), site.path("broken"));
        let operator = site.operator();
        site.pay(0, 1).await;
        site.settled().await;
        let holds = operator.hold(&["b0"]).await.unwrap();
        site.pay(0, 10).await;
        site.run(0, &["backup", &dir, "b0"])
            .await
            .has("no position of `b1`");
        holds.release().await.unwrap();
        site.pay(0, 100).await;
        site.settled().await;

        // The import of one file leaves its hold in place.
        let verified = site.run(0, &["verify", &dir, "--json"]).await;
        let file = verified.has("links cannot be checked").json();
        let file = format!("{dir}/{}", file["groups"][0]["file"].as_str().unwrap());
        let holds = operator.hold(&["b0"]).await.unwrap();
        site.run(
            0,
            &["group", "import", "b0", &file, "--replace", "--no-save"],
        )
        .await
        .has("outbox links, so they may wait");
        assert!(holds.release().await.is_err());
        site.pay(0, 1000).await;

        let backup = ["backup", &broken];
        let (proposal, backup) = tokio::join!(
            site.run(1, &["outbox", "resume", "b0", "wires", "--json"]),
            site.run(0, &backup)
        );
        assert_eq!(
            proposal.json(),
            json!({ "resumed": false, "first": 3, "drops": 1, "lost": 0 })
        );
        proposal.has("already applied the messages 3 to 3");
        backup.has("does not fit");
        site.run(1, &["verify", &broken])
            .await
            .has("1 link(s) do not fit");

        // After a second import, message 3 may be the one that the receiver has.
        site.run(0, &["restore", &broken, "b0", "--replace", "--no-save"])
            .await;
        site.run(1, &["outbox", "resume", "b0", "wires"])
            .await
            .has("at 3 if none was applied, at 4 if all were, or in between");
        site.follow(Code::OutboxWaits, "outbox resume", "3")
            .await
            .has("drops 1")
            .has("already applied the messages 3 to 3");
        assert_eq!(site.settled().await, [-1011, 1111]);
        until_green(&site.nodes, &[]).await;
    });
}
