//! The commands on a group whose replay does not fit its finished effects.

use std::{
    sync::atomic::{AtomicU64, Ordering::SeqCst},
    time::Duration,
};

use mosaik::{
    Ctx,
    insight::Code,
    outbox::{EffectKey, Outbox},
};
use mosaik_tests::{until, within};

use crate::{
    remedies::{advised, until_green},
    site::Site,
    terminal::{World, run, simulate},
};

/// A change of this value stands for a build that behaves differently.
static FIRST_PAID: AtomicU64 = AtomicU64::new(0);
static PAYMENTS: AtomicU64 = AtomicU64::new(0);

#[mosaik::group(name = "bills")]
#[derive(Default)]
struct Bills {
    #[outbox(run = pay)]
    due: Outbox<u64>,
}

#[mosaik::group]
impl Bills {
    #[command]
    fn settle(&mut self, ctx: &Ctx, bill: u64) {
        if bill >= FIRST_PAID.load(SeqCst) {
            self.due.send(ctx, bill);
        }
    }

    #[query]
    fn unpaid(&self) -> usize {
        self.due.len()
    }
}

async fn pay(_key: EffectKey, _bill: u64) -> anyhow::Result<()> {
    PAYMENTS.fetch_add(1, SeqCst);
    Ok(())
}

#[test]
#[ignore = "long"]
fn contradicted_state_is_accepted_only_on_request() {
    simulate(async {
        let mut site = Site::new(World::new("contradiction"));
        // Without a grace, the stop leaves no snapshot.
        let builder = site.durable().task_grace(Duration::ZERO);
        let bills = Bills::join(&site.add_node(builder).await);
        for bill in 0..3 {
            settle(&bills, bill).await;
        }
        within(site.nodes.remove(0).shutdown()).await;
        FIRST_PAID.store(1, SeqCst);
        let network = site.add_node(site.durable()).await;
        let bills = Bills::join(&network);
        until(|| format!("{:?}", network.health()).contains("cannot reproduce")).await;

        let dir = site.path("backup");
        let peer = network.local().id();
        let repair = advised(&site.nodes, Code::ReplicasDiffer, "group repair")
            .await
            .replace("PEER", &peer.to_string());
        for (line, code, words) in [
            (format!("backup {dir} --timeout 5s"), 1, "it is not online"),
            (
                "group wait bills --timeout 10s".into(),
                1,
                "cannot reproduce entry",
            ),
            (repair.clone(), 1, "`--run-effects`"),
            (format!("{repair} --run-effects"), 0, "now have the state"),
        ] {
            check(&site, &line, code, words).await;
        }
        settle(&bills, 3).await;
        // The operator has accepted that the two bills which this build pays are paid again.
        assert_eq!(PAYMENTS.load(SeqCst), 6);
        until_green(&site.nodes, &[Code::ReplicasDiffered]).await;
    });
}

/// Runs a command line, and checks its exit code and its messages.
async fn check(site: &Site, line: &str, code: i32, words: &str) {
    let (_, found, notes) = run(site.command(&Vec::from_iter(line.split(' ')))).await;
    let text = notes.join("\n");
    assert!(
        found == code && text.contains(words),
        "`{line}` ends with {found}: {text}"
    );
}

async fn settle(bills: &BillsGroup, bill: u64) {
    within(bills.settle(bill)).await.unwrap();
    until(|| bills.local().unpaid() == 0).await;
}
