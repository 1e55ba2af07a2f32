//! Effects on an outside world that is slow or fails.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use mosaik::{
    Ctx,
    insight::OutboxFlow,
    outbox::{EffectKey, Outbox},
};

use super::site::{Hosted, Program, SIMULATION, require};

thread_local! {
    /// The message whose `then` panics. A world runs on one thread.
    static BUG: Cell<Option<u64>> = const { Cell::new(None) };
}

#[mosaik::group(name = "payer")]
#[derive(Debug, Default)]
struct Payer {
    #[outbox(run = one, then = Self::paid, timeout = "3s")]
    serial: Outbox<u64>,
    #[outbox(run = one, then = Self::paid, concurrency = 3)]
    parallel: Outbox<u64>,
    #[outbox(run = many, then = Self::paid, batch = 4)]
    batched: Outbox<u64>,
    #[outbox(run = rows, batch = 4)]
    plain: Outbox<u64>,
    paid: Vec<u64>,
}

#[mosaik::group]
impl Payer {
    #[command]
    fn queue(&mut self, ctx: &Ctx, outbox: String, messages: Vec<u64>) {
        let outbox = match &*outbox {
            "serial" => &mut self.serial,
            "parallel" => &mut self.parallel,
            "batched" => &mut self.batched,
            _ => &mut self.plain,
        };
        for message in messages {
            outbox.send(ctx, message);
        }
    }

    #[command]
    fn paid(&mut self, message: u64, output: String) {
        self.paid.push(message);
        assert_eq!(output, message.to_string());
        assert_ne!(Some(message), BUG.get());
    }
}

async fn one(key: EffectKey, message: u64, outside: &Arc<Outside>) -> anyhow::Result<String> {
    Ok(many(vec![(key, message)], outside).await?.remove(0))
}

async fn rows(batch: Vec<(EffectKey, u64)>, outside: &Arc<Outside>) -> anyhow::Result<()> {
    many(batch, outside).await.map(drop)
}

async fn many(batch: Vec<(EffectKey, u64)>, outside: &Arc<Outside>) -> anyhow::Result<Vec<String>> {
    outside.calls.lock().unwrap().push(batch.clone());
    loop {
        tokio::time::sleep(Duration::from_millis(20)).await;
        let outage = outside.outages.lock().unwrap().get(&batch[0].1).copied();
        match outage {
            None => return Ok(batch.iter().map(|it| it.1.to_string()).collect()),
            Some(Outage::Hangs) => {}
            Some(Outage::Fails) => anyhow::bail!("closed today"),
            Some(Outage::Panics) => panic!("closed today"),
            Some(Outage::OmitsOutputs) => return Ok(Vec::new()),
        }
    }
}

#[derive(Clone, Copy)]
enum Outage {
    Hangs,
    Fails,
    Panics,
    OmitsOutputs,
}

#[derive(Default)]
struct Outside {
    calls: Mutex<Vec<Vec<(EffectKey, u64)>>>,
    /// By the first message of a call.
    outages: Mutex<BTreeMap<u64, Outage>>,
}

impl Outside {
    fn set(&self, outages: &[(u64, Outage)]) {
        *self.outages.lock().unwrap() = outages.iter().copied().collect();
    }

    /// The messages of each call. Checks that each message has one key of its own.
    fn calls(&self) -> Vec<Vec<u64>> {
        let calls = self.calls.lock().unwrap();
        let pairs = BTreeSet::from_iter(calls.concat());
        let (keys, messages): (BTreeSet<_>, BTreeSet<_>) = pairs.iter().copied().unzip();
        assert_eq!([keys.len(), messages.len()], [pairs.len(); 2], "{pairs:?}");
        calls
            .iter()
            .map(|call| call.iter().map(|it| it.1).collect())
            .collect()
    }
}

const PAYER: Program<PayerGroup> = |seat| seat.join().into();

impl Hosted<PayerGroup> {
    async fn queue(&self, outbox: &str, messages: impl IntoIterator<Item = u64>) {
        self.handle()
            .await
            .queue(outbox.into(), Vec::from_iter(messages))
            .await
            .unwrap();
    }

    async fn until_paid(&self, messages: &[u64]) {
        for node in self.running() {
            self.until_ok(&format!("{messages:?}"), || {
                let paid = mosaik::Group::local(&node.handle, |it| it.paid.clone());
                require(paid.as_deref() == Some(messages), paid)
            })
            .await;
        }
    }

    async fn until_calls(&self, outside: &Outside, count: usize) {
        self.until_ok("more calls", || {
            require(outside.calls().len() >= count, outside.calls())
        })
        .await;
    }
}

fn check(members: usize, scenario: impl AsyncFnOnce(&Hosted<PayerGroup>, &Outside)) {
    SIMULATION.run_and_compare(async |world| {
        let outside = Arc::new(Outside::default());
        let resource = outside.clone();
        let payer = Hosted::found(world, "payer", members, PAYER, move |it| {
            it.data_dir("data").resource(resource.clone())
        })
        .await;
        scenario(&payer, &outside).await;
        payer
    });
}

#[test]
#[ignore = "long"]
fn effect_keeps_its_key_and_order_across_leaders() {
    check(3, async |payer, outside| {
        outside.set(&[(2, Outage::Hangs)]);
        payer.queue("serial", 1..=3).await;
        payer.until_calls(outside, 2).await;
        payer.leader().await.host.crash().await;
        payer.until_calls(outside, 3).await;
        payer.start(PAYER).await;
        // This leader finishes the effect after its successor has.
        let old = payer.leader().await.host;
        old.pause();
        outside.set(&[]);
        payer.until_calls(outside, 5).await;
        old.resume();
        payer.queue("serial", [4]).await;
        payer.until_paid(&[1, 2, 3, 4]).await;
        assert_eq!(outside.calls().concat(), [1, 2, 2, 2, 3, 4]);
    });
}

#[test]
fn effect_keeps_its_key_across_a_restore() {
    check(1, async |payer, outside| {
        outside.set(&[(1, Outage::Hangs)]);
        payer.queue("serial", [1]).await;
        let backup = payer.export().await;
        outside.set(&[]);
        payer.queue("serial", [2]).await;
        payer.until_paid(&[1, 2]).await;
        payer.import(&backup, true).await;
        payer.queue("serial", [3]).await;
        payer.until_paid(&[1, 3]).await;
        assert_eq!(outside.calls().concat(), [1, 2, 1, 3]);
    });
}

#[test]
#[ignore = "long"]
fn rolling_restart_repeats_no_effect() {
    check(3, async |payer, outside| {
        let all = Vec::from_iter(0..60);
        payer.queue("serial", all.clone()).await;
        for count in [5, 30] {
            payer.until_calls(outside, count).await;
            payer.replace(&payer.leader().await.host, PAYER).await;
        }
        payer.until_paid(&all).await;
        assert_eq!(outside.calls().concat(), all);
    });
}

#[test]
fn batches_are_bounded_and_in_order() {
    check(1, async |payer, outside| {
        payer.queue("plain", 1..=6).await;
        payer.until_calls(outside, 2).await;
        payer.queue("batched", 7..=11).await;
        payer.until_paid(&[7, 8, 9, 10, 11]).await;
        assert_eq!(
            outside.calls(),
            [&[1, 2, 3, 4][..], &[5, 6], &[7, 8, 9, 10], &[11]]
        );
        assert!(
            payer
                .handle()
                .await
                .read(|it| it.plain.is_empty())
                .await
                .unwrap()
        );
    });
}

#[test]
fn concurrent_effects_are_bounded_and_pass_slow_ones() {
    check(1, async |payer, outside| {
        outside.set(&[1, 3, 4].map(|it| (it, Outage::Hangs)));
        payer.queue("parallel", 1..=6).await;
        payer.until_paid(&[2]).await;
        payer.pass(1).await;
        assert_eq!(outside.calls().concat(), [1, 2, 3, 4]);
        payer.crash().await;
        outside.set(&[1, 4].map(|it| (it, Outage::Hangs)));
        payer.start(PAYER).await;
        payer.until_paid(&[2, 3, 5, 6]).await;
        assert_eq!(outside.calls().concat(), [1, 2, 3, 4, 1, 3, 4, 5, 6]);
    });
}

#[test]
fn failing_effects_hold_no_slots() {
    check(1, async |payer, outside| {
        outside.set(&[1, 2, 3, 4].map(|it| (it, Outage::Fails)));
        payer.queue("parallel", 1..=6).await;
        payer.until_paid(&[5, 6]).await;
    });
}

#[test]
#[ignore = "long"]
fn drain_lets_the_running_effect_finish() {
    check(3, async |payer, outside| {
        outside.set(&[(1, Outage::Hangs)]);
        payer.queue("parallel", [1]).await;
        payer.until_calls(outside, 1).await;
        let leader = payer.leader().await;
        let network = leader.seat.network;
        let drained = leader
            .host
            .run(Box::pin(async move { network.drain().await }));
        let finished = async {
            payer.pass(5).await;
            outside.set(&[]);
        };
        futures::join!(drained, finished).0.unwrap().unwrap();
        payer.queue("parallel", [2]).await;
        payer.until_paid(&[1, 2]).await;
        assert_eq!(outside.calls().concat(), [1, 2]);
    });
}

#[test]
fn hanging_effect_times_out_and_can_be_skipped() {
    check(1, async |payer, outside| {
        outside.set(&[(1, Outage::Hangs)]);
        payer.queue("serial", [1, 2]).await;
        payer
            .until_fault("message 1 exceeds its `timeout` of 3s")
            .await;
        assert_eq!(outside.calls().concat(), [1; 4]);
        payer
            .operator()
            .await
            .skip("payer", "serial", 1)
            .await
            .unwrap();
        payer.until_paid(&[2]).await;
        payer.until_healthy().await;
    });
}

#[test]
#[ignore = "long"]
fn effect_that_fails_everywhere_leaves_the_lead_at_rest() {
    check(3, async |payer, outside| {
        outside.set(&[
            (1, Outage::Fails),
            (2, Outage::Panics),
            (3, Outage::OmitsOutputs),
        ]);
        let outboxes = ["serial", "parallel", "batched"];
        for (message, outbox) in (1..).zip(outboxes) {
            payer.queue(outbox, [message]).await;
        }
        // Each voter has had its turn by then.
        payer.pass(45).await;
        let term = payer.status().await.term;
        let calls = outside.calls().len();
        payer.pass(60).await;
        for outbox in outboxes {
            let cause = payer.until_fault(&format!("`{outbox}` is down")).await;
            assert!(!cause.contains("closed today"), "{cause}");
        }
        assert!((15..45).contains(&(outside.calls().len() - calls)));
        for count in 1..=3 {
            outside.outages.lock().unwrap().pop_first();
            payer.until_paid(&[1, 2, 3][..count]).await;
        }
        payer.until_healthy().await;
        let status = payer.status().await;
        assert_eq!((status.term, status.task_failures), (term, 0));
    });
}

#[test]
#[ignore = "long"]
fn panicking_then_blocks_without_repeating_its_effect() {
    for outbox in ["serial", "parallel", "batched"] {
        check(1, async |payer, outside| {
            BUG.set(Some(2));
            payer.queue(outbox, 1..=6).await;
            payer.until_fault("message 2 has caused a panic").await;
            payer.operator().await.retry("payer", outbox).await.unwrap();
            payer.pass(1).await;
            let paid = async || {
                payer
                    .handle()
                    .await
                    .read(|it| it.paid.clone())
                    .await
                    .unwrap()
            };
            let before = paid().await;
            payer.crash().await;
            BUG.set(None);
            payer.start(PAYER).await;
            payer.until_flow(OutboxFlow::Blocked).await;
            assert_eq!(paid().await, before);
            assert!(before.contains(&1) && !before.contains(&2), "{before:?}");
            payer.operator().await.retry("payer", outbox).await.unwrap();
            let rest = (1..=6).filter(|it| !before.contains(it)).collect();
            payer.until_paid(&[before, rest].concat()).await;
            assert_eq!(outside.calls().concat(), [1, 2, 3, 4, 5, 6], "{outbox}");
        });
    }
}
