//! Money moves around three banks under all faults, while an operator takes backups and restores them.
//!
//! The sum is conserved, or a link waits and says why. Only a restore into running groups may make a link wait. Callers
//! repeat their idempotency keys, and also reuse them for other orders, which must never get the first order's answer.

use std::{
    assert_matches,
    cell::Cell,
    collections::BTreeMap,
    ops::Range,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::future::join_all;
use mosaik::{
    Network,
    groups::Export,
    outbox::operator::{Condition, Operator},
    sim::{Campaign, DiskNemesis, Fault, Host, Nemesis, Schedule, World},
};
use mosaik_tests::{Wait, campaign_faults, campaign_seeds};

use super::{
    banks::{Books, Handle, V1, durable, next, v1},
    site::{Seat, WAIT, desk, export, faults, import, require},
};

/// Of the four hosts, the host at a bank's index is no member of that bank.
const BANKS: [&str; 3] = ["x", "y", "z"];

#[test]
#[ignore = "long"]
fn money_is_conserved_or_a_link_waits() {
    campaign(campaign_seeds(1..4));
}

#[test]
#[ignore = "longest"]
fn longest_money_is_conserved_or_a_link_waits() {
    campaign(campaign_seeds(4..300));
}

fn campaign(seeds: Range<u64>) {
    let logs = ["redb", "wal", "mark"].map(|it| format!("data/groups/groups.{it}"));
    let nemesis = Nemesis {
        wipe: 1,
        disk: 2,
        every: Duration::from_secs(2),
        duration: Duration::from_secs(16),
        ..Nemesis::default()
    };
    Campaign::new(4)
        .seeds(seeds)
        .nemesis(campaign_faults(nemesis))
        .disk_nemesis(DiskNemesis::default().failed_syncs(1).damage(1, logs))
        .run(|world, schedule| {
            world.set_limit(Duration::from_secs(600));
            world.require_equal_replicas();
            world.run(Box::pin(scenario(world, &survivable(schedule))));
        });
}

/// Lets only one host lose data, because no group survives the loss of its majority.
fn survivable(schedule: &Schedule) -> Schedule {
    let (steps, mut victim) = (schedule.steps(), None);
    let kept = (0..steps.len()).filter(|at| match &steps[*at].fault {
        Fault::CrashAndWipe(host) | Fault::DamageFile(host, ..) | Fault::RollBackFile(host, _) => {
            *victim.get_or_insert(host) == host
        }
        _ => true,
    });
    schedule.only(&Vec::from_iter(kept))
}

async fn scenario(world: &World, schedule: &Schedule) {
    let (hosts, run) = (world.hosts(), Arc::new(Run::default()));
    for (at, host) in hosts.iter().enumerate() {
        let (run, world) = (run.clone(), world.clone());
        host.start(move |host| run.clone().program(world.clone(), host, at));
    }
    let node = desk(world).await;
    WAIT.find("money on each link", || {
        BANKS
            .iter()
            .try_for_each(|it| require(!run.books(it)?.0.received.is_empty(), it))
    })
    .await;
    let replaced = [0, 1, 3][world.seed() as usize % 3];
    let is_over = Cell::new(false);
    let ((), (backup, backups)) = futures::join!(
        async {
            schedule.carry_out(world).await;
            is_over.set(true);
        },
        async {
            let mut backups = 0;
            loop {
                let backup = persist(async || back_up(world, &node).await).await;
                backups += 1;
                world
                    .sleep(world.random_duration(Duration::from_secs(4)))
                    .await;
                if backups % 3 == 2 {
                    run.has_restored.store(replaced > 0, Relaxed);
                    restore(&node, &backup[..replaced], true).await;
                }
                if is_over.get() && backups > 1 {
                    break (backup, backups);
                }
                assert!(replaced > 0 || fits(&backup), "a backup does not fit");
            }
        }
    );
    run.is_closed.store(true, Relaxed);
    WAIT.find("the last answers", || {
        let open = run.open.lock().unwrap();
        require(open.is_empty(), open)
    })
    .await;
    let waiting = run.settle().await;
    let answered = run.answered.lock().unwrap().clone();
    println!(
        "seed {}: {} orders, {backups} backups, {replaced} replaced, {waiting:?} wait",
        world.seed(),
        answered.len()
    );
    assert!(run.refusals.load(Relaxed) > 0, "no key was reused");
    if replaced > 0 {
        return run.resume(&node, &waiting).await;
    }
    assert!(waiting.is_empty());
    for (bank, cents) in answered {
        let sent = run.books(bank).unwrap().0.sent;
        assert_eq!(
            sent.iter().filter(|it| **it == cents).count(),
            1,
            "{cents} from {bank}"
        );
    }
    for host in &hosts {
        host.crash().await;
        host.disk().wipe();
    }
    run.members.lock().unwrap().clear();
    join_all(hosts.iter().map(Host::restart)).await;
    restore(&node, &backup, false).await;
    assert!(run.settle().await.is_empty());
    run.check_keys_of(&backup).await;
}

/// Repeats a step of the operator until it succeeds.
async fn persist<T>(step: impl AsyncFn() -> anyhow::Result<T>) -> T {
    let attempt = async || step().await.map_err(|error| format!("{error:#}"));
    let wait = Wait::secs(180).every_millis(500);
    wait.retry("a step of the operator", attempt).await
}

async fn back_up(world: &World, node: &Network) -> anyhow::Result<Vec<Export>> {
    let holds = Operator::new(node.groups()).hold(&BANKS).await?;
    let mut backup = Vec::new();
    for bank in BANKS {
        backup.push(export(node, bank).await?);
        world
            .sleep(world.random_duration(Duration::from_millis(400)))
            .await;
    }
    holds.release().await?;
    Ok(backup)
}

/// Whether each payment of a backup has arrived or is still queued.
fn fits(backup: &[Export]) -> bool {
    let banks = Vec::from_iter(backup.iter().map(|it| it.decode::<v1::Bank>().unwrap()));
    banks
        .iter()
        .zip(banks.iter().cycle().skip(1))
        .all(|(from, to)| {
            let (sent, received) = (&from.books.sent, &to.books.received);
            sent.starts_with(received) && sent.len() - received.len() <= from.transfers.len()
        })
}

async fn restore(node: &Network, backup: &[Export], replace: bool) {
    for export in backup {
        persist(async || import(node, export, replace).await).await;
    }
    for export in backup {
        persist(async || {
            Ok(Operator::new(node.groups())
                .end_restore(&export.header.group)
                .await?)
        })
        .await;
    }
}

/// A bank and the index of a host.
type Place = (&'static str, usize);

/// The records that outlive the crashes.
#[derive(Default)]
struct Run {
    members: Mutex<BTreeMap<Place, (Network, Handle)>>,
    amounts: AtomicU64,
    /// The order that each caller repeats until it has an answer.
    open: Mutex<BTreeMap<Place, u64>>,
    answered: Mutex<Vec<(&'static str, u64)>>,
    /// The number of orders that were refused for their keys.
    refusals: AtomicU64,
    has_restored: AtomicBool,
    is_closed: AtomicBool,
}

impl Run {
    async fn program(self: Arc<Self>, world: World, host: Host, at: usize) {
        let network = loop {
            // The disk may fail at the start.
            match durable(host.builder("outboxes", &world.hosts()))
                .build()
                .await
            {
                Ok(network) => break network,
                Err(_) => world.sleep(Duration::from_secs(1)).await,
            }
        };
        let mut callers = Vec::new();
        for group in BANKS {
            if BANKS.get(at) != Some(&group) {
                let bank = V1(&Seat {
                    network: network.clone(),
                    group,
                    founders: 3,
                });
                self.members
                    .lock()
                    .unwrap()
                    .insert((group, at), (network.clone(), bank.clone()));
                callers.push(self.call(&world, (group, at), bank));
            }
        }
        join_all(callers).await;
    }

    async fn call(&self, world: &World, place: Place, bank: Handle) {
        while !self.is_closed.load(Relaxed) || self.open.lock().unwrap().contains_key(&place) {
            let new = || self.amounts.fetch_add(1, Relaxed) + 1;
            let cents = *self.open.lock().unwrap().entry(place).or_insert_with(new);
            let answer = bank.order(cents, (cents % 3) as u8).await;
            // A crash in this pause loses the answer.
            world
                .sleep(world.random_duration(Duration::from_millis(2500)))
                .await;
            match answer {
                Ok(_) => self.answered.lock().unwrap().push((place.0, cents)),
                // The outbox of a waiting link stays full.
                Err(mosaik::GroupError::Busy) => {}
                Err(_) => continue,
            }
            self.open.lock().unwrap().remove(&place);
            if let Ok(first) = answer
                && cents.is_multiple_of(2)
            {
                self.reuse_key(&bank, cents, first).await;
            }
        }
    }

    /// Orders an answered amount again, with one more hop. That is a new order only if a restore has undone the first.
    async fn reuse_key(&self, bank: &Handle, cents: u64, first: u64) {
        match bank.order(cents, (cents % 3) as u8 + 1).await {
            Ok(answer) => assert!(
                self.has_restored.load(Relaxed),
                "{cents} has the answers {first} and {answer}"
            ),
            Err(mosaik::GroupError::KeyReused { .. }) => _ = self.refusals.fetch_add(1, Relaxed),
            Err(_) => {}
        }
    }

    /// The books and the backlog of a bank, if its replicas agree.
    fn books(&self, bank: &'static str) -> Result<(Books, usize), String> {
        let members = self.members.lock().unwrap();
        let mut all = Vec::from_iter(
            members
                .range((bank, 0)..(bank, 4))
                .map(|(_, it)| it.1.look()),
        );
        all.dedup();
        match &all[..] {
            [Some(agreed)] => Ok(agreed.clone()),
            _ => Err(format!("different replicas of `{bank}`")),
        }
    }

    /// Waits until each link has delivered all its money once and in order, or waits. Returns the senders that wait.
    async fn settle(&self) -> Vec<&'static str> {
        for bank in BANKS {
            // A message makes an idle link notice a restore at once. A full outbox has messages already.
            let member = self.members.lock().unwrap()[&(bank, 3)].1.clone();
            persist(async || match member.pay(vec![0], 0).await {
                Ok(_) | Err(mosaik::GroupError::Busy) => Ok(()),
                Err(error) => Err(error.into()),
            })
            .await;
        }
        WAIT.find("settled links", || {
            let faults = Vec::from_iter(
                self.members
                    .lock()
                    .unwrap()
                    .values()
                    .flat_map(|it| faults(&it.0)),
            );
            let (mut waiting, mut sum, mut is_refused) = (Vec::new(), 0, false);
            for bank in BANKS {
                let ((from, backlog), (to, _)) = (self.books(bank)?, self.books(next(bank))?);
                let says = |what| {
                    faults
                        .iter()
                        .any(|it| it.contains(&format!("to `{}` {what}", next(bank))))
                };
                sum += from.balance;
                if says("waits: the receiver has") {
                    waiting.push(bank);
                } else if says("is refused") {
                    is_refused = true;
                } else {
                    require(
                        backlog == 0 && from.sent == to.received,
                        (bank, backlog, &faults),
                    )?;
                }
            }
            require(
                !waiting.is_empty() || (sum == 0 && !is_refused),
                (sum, faults),
            )?;
            Ok(waiting)
        })
        .await
    }

    /// Checks that the restored banks know the request of each order in their backup.
    async fn check_keys_of(&self, backup: &[Export]) {
        for (bank, export) in BANKS.into_iter().zip(backup) {
            let saved = export.decode::<v1::Bank>().unwrap().answers;
            let member = self.members.lock().unwrap()[&(bank, 3)].1.clone();
            for cents in 1..=self.amounts.load(Relaxed) {
                let Some(first) = saved.get(&cents) else {
                    continue;
                };
                let hops = (cents % 3) as u8;
                assert_eq!(
                    persist(async || Ok(member.order(cents, hops).await?)).await,
                    *first
                );
                let reused = member.order(cents, hops + 1).await;
                assert_matches!(reused, Err(mosaik::GroupError::KeyReused { .. }));
            }
        }
    }

    async fn resume(&self, node: &Network, waiting: &[&str]) {
        for bank in waiting {
            persist(async || {
                let operator = Operator::new(node.groups());
                match operator.get(bank, "transfers").await?.condition {
                    Condition::Waiting { proposed, .. } => {
                        Ok(operator.resume(bank, "transfers", proposed).await?)
                    }
                    other => anyhow::bail!("health says that `{bank}` waits, but it is {other:?}"),
                }
            })
            .await;
        }
        WAIT.find("empty outboxes", || {
            BANKS
                .iter()
                .try_for_each(|it| require(self.books(it)?.1 == 0, it))
        })
        .await;
    }
}
