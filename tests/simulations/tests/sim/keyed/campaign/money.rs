//! Accounts in three zones pay each other, mistyped accounts and a failing bank.
//!
//! The random faults are followed by a lost zone and a wiped disk. After each of these, one account is deleted and
//! created again. No operator mends anything, and each coin ends in exactly one place.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    ops::Range,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::future::join_all;
use mosaik::{
    Network, PeerId,
    groups::Export,
    keyed::Keyed,
    sim::{Campaign, Host, Nemesis, Schedule, World},
};
use mosaik_tests::{campaign_faults, campaign_seeds};

use crate::{
    keyed::{
        accounts::{Account, Bank, Books},
        engines::{EVICT_AFTER, Engines, builder, is_settled_in},
    },
    outbox::site::{faults, require},
};

const FAMILY: &str = "coin account";
const ZONES: [&str; 5] = ["a", "b", "c", "a", "b"];
const ACCOUNTS: u32 = 3;
/// The account that is deleted and created again.
const FICKLE: u32 = 2;

#[test]
#[ignore = "long"]
fn money_is_conserved_without_an_operator() {
    campaign(campaign_seeds(1..2));
}

#[test]
#[ignore = "longest"]
fn longest_money_is_conserved_without_an_operator() {
    campaign(campaign_seeds(2..100));
}

fn campaign(seeds: Range<u64>) {
    let nemesis = Nemesis {
        every: Duration::from_secs(2),
        duration: Duration::from_secs(12),
        ..Nemesis::default()
    };
    Campaign::new(ZONES.len())
        .seeds(seeds)
        .nemesis(campaign_faults(nemesis))
        .run(|world, schedule| {
            world.require_equal_replicas();
            world.run(Box::pin(scenario(world, schedule)));
        });
}

type Nodes = Arc<Mutex<BTreeMap<PeerId, Network>>>;

async fn scenario(world: &World, schedule: &Schedule) {
    let hosts = world.hosts();
    let nodes = Nodes::default();
    let bank = Bank::default();
    for (host, zone) in hosts.iter().zip(ZONES) {
        let world = world.clone();
        let nodes = nodes.clone();
        let bank = bank.clone();
        host.start(move |host| {
            let builder = builder(&world, &host).zone(zone).resource(bank.clone());
            let nodes = nodes.clone();
            async move {
                let node = builder.build().await.unwrap();
                let accounts = Account::group_builder(&node).founders(3);
                let _hosting = accounts.evict_after(EVICT_AFTER).host_keys();
                nodes.lock().unwrap().insert(host.peer(), node);
                std::future::pending::<()>().await;
            }
        });
    }
    let desk = Engines::none(world).await;
    let run = Run {
        accounts: Account::keyed(&desk.desk),
        desk,
        hosts,
        nodes,
        coins: Cell::default(),
        acknowledged: RefCell::default(),
        is_closing: Cell::default(),
        is_over: Cell::default(),
        closed: RefCell::default(),
    };
    run.open(schedule).await;
    run.audit(&bank).await;
}

struct Run {
    desk: Engines,
    accounts: Keyed<Account>,
    hosts: Vec<Host>,
    nodes: Nodes,
    coins: Cell<u64>,
    acknowledged: RefCell<Vec<u64>>,
    /// Whether the fickle account has stopped paying. The other accounts still pay to it.
    is_closing: Cell<bool>,
    is_over: Cell<bool>,
    /// The last books of each deleted account.
    closed: RefCell<Vec<Books>>,
}

impl Run {
    async fn open(&self, schedule: &Schedule) {
        for key in 0..ACCOUNTS {
            self.create(key).await;
        }
        let customers = join_all((0..ACCOUNTS).map(|key| self.keep_paying(key)));
        futures::join!(customers, Box::pin(self.suffer(schedule)));
    }

    async fn suffer(&self, schedule: &Schedule) {
        let world = &self.desk.world;
        schedule.carry_out(world).await;
        self.recreate().await;

        let zone = ZONES[world.random(0..3) as usize];
        let lost = self.hosts.iter().zip(ZONES).filter(|(_, own)| *own == zone);
        let lost = Vec::from_iter(lost.map(|(host, _)| host));
        join_all(lost.iter().map(|host| host.crash())).await;
        self.recreate().await;
        join_all(lost.iter().map(|host| host.restart())).await;
        self.until_settled().await;

        let victim = &self.hosts[world.random(0..ZONES.len() as u64) as usize];
        victim.crash().await;
        victim.disk().wipe();
        self.nodes.lock().unwrap().remove(&victim.peer());
        victim.restart().await;
        self.recreate().await;
        self.is_over.set(true);
    }

    async fn keep_paying(&self, key: u32) {
        let world = &self.desk.world;
        while !self.is_over.get() {
            world
                .sleep(world.random_duration(Duration::from_millis(1500)))
                .await;
            if key == FICKLE && self.is_closing.get() {
                continue;
            }
            // The account after the last account is mistyped.
            let to = world.random(0..u64::from(ACCOUNTS) + 2) as u32;
            self.pay(key, (to <= ACCOUNTS).then_some(to)).await;
        }
    }

    /// Pays a new coin to an account, or else to the bank. A call that fails may still spend the coin.
    async fn pay(&self, from: u32, to: Option<u32>) {
        let coin = self.coins.replace(self.coins.get() + 1);
        let account = self.accounts.get(from);
        let answer = match to {
            Some(to) => account.transfer(to, coin).await,
            None => account.withdraw(coin).await,
        };
        self.acknowledged.borrow_mut().extend(answer.map(|()| coin));
    }

    async fn create(&self, key: u32) {
        let create = async || self.accounts.create(key).await;
        self.desk.until_ok("an account", create).await;
    }

    /// Replaces the fickle account, while payments to it are in flight.
    async fn recreate(&self) {
        let world = &self.desk.world;
        self.until_settled().await;
        self.is_closing.set(true);
        self.books(FICKLE).await;
        let earlier = self.exports();
        let delete = async || self.accounts.delete(FICKLE).await;
        let burst = async {
            for _ in 0..12 {
                world
                    .sleep(world.random_duration(Duration::from_millis(30)))
                    .await;
                self.pay(0, Some(FICKLE)).await;
            }
        };
        futures::join!(self.desk.until_ok("the deletion", delete), burst);
        self.until_settled().await;
        let exports = self.exports().into_iter();
        let new = exports.filter(|(file, _)| !earlier.contains_key(file));
        // The export of a follower may lack the last entries.
        let last = new
            .map(|(_, books)| books)
            .max_by_key(|books| ends(books).count() + books.spent.len());
        // An account that never got a command leaves no export. If another export is missing, the audit lacks its coins.
        self.closed.borrow_mut().extend(last);
        let operator = self.accounts.operator();
        operator.forget(&FICKLE.to_string()).await.unwrap();
        self.create(FICKLE).await;
        self.is_closing.set(false);
        self.until_settled().await;
    }

    /// The books in the exports of deleted accounts, by host and file.
    fn exports(&self) -> BTreeMap<String, Books> {
        let mut all = BTreeMap::new();
        for host in &self.hosts {
            for path in host.disk().files() {
                let file = format!("{}{}", host.name(), path.display());
                // A file may be half written.
                if file.contains(".deleted-")
                    && let Ok(export) = Export::read(&*host.disk().read(&path).unwrap())
                {
                    all.insert(file, export.decode::<Account>().unwrap().books);
                }
            }
        }
        all
    }

    fn running(&self) -> Vec<Network> {
        let nodes = self.nodes.lock().unwrap();
        let up = self.hosts.iter().filter(|host| host.is_up());
        up.filter_map(|host| nodes.get(&host.peer()).cloned())
            .collect()
    }

    fn faults(&self) -> Vec<String> {
        self.running().iter().flat_map(faults).collect()
    }

    /// Waits until each account has three running voters, and no running host keeps a further account.
    async fn until_settled(&self) {
        let check = async || {
            let listed = self.accounts.operator().list().await;
            let keys = listed.map_err(|error| error.to_string())?;
            let nodes = self.running();
            keys.iter()
                .try_for_each(|key| is_settled_in(FAMILY, key, &nodes))?;
            let up = self.hosts.iter().filter(|host| host.is_up());
            let files = up.flat_map(|host| host.disk().files());
            let records = files.filter(|file| file.starts_with("/data/keyed")).count();
            require(records == 3 * keys.len(), records)
        };
        self.desk.until_ok("settled accounts", check).await;
    }

    async fn books(&self, key: u32) -> Books {
        let read = async || match self.accounts.get(key).closed_books().await {
            Ok(Some(books)) => Ok(books),
            other => Err((other, self.faults())),
        };
        self.desk.until_ok("empty outboxes", read).await
    }

    async fn audit(&self, bank: &Bank) {
        let read_all = || join_all((0..ACCOUNTS).map(|key| self.books(key)));
        // An account receives coins until the outboxes of all accounts are empty.
        read_all().await;
        let all = [read_all().await, self.closed.take()].concat();
        let mut spent = Vec::from_iter(all.iter().flat_map(|books| books.spent.clone()));
        let decisions = bank.lock().unwrap().clone().into_iter();
        let paid = decisions.filter_map(|(coin, is_paid)| is_paid.then_some(coin));
        let mut found = Vec::from_iter(all.iter().flat_map(ends).chain(paid));
        spent.sort_unstable();
        found.sort_unstable();
        assert_eq!(spent, found);
        assert!(spent.is_sorted_by(|a, b| a < b), "a coin was spent twice");
        assert!(
            self.acknowledged
                .take()
                .iter()
                .all(|coin| spent.contains(coin))
        );
        let returned: usize = all.iter().map(|books| books.returned.len()).sum();
        let refunded: usize = all.iter().map(|books| books.refunded.len()).sum();
        let seed = self.desk.world.seed();
        println!(
            "seed {seed}: {} coins, {returned} returned, {refunded} refunded",
            spent.len()
        );
        assert!(returned > 0);
        let is_healthy = async || require(self.faults().is_empty(), self.faults());
        self.desk.until_ok("no fault", is_healthy).await;
    }
}

/// The coins that have ended in an account.
fn ends(books: &Books) -> impl Iterator<Item = u64> {
    let returned = books.returned.iter().map(|(coin, _)| coin);
    returned
        .chain(&books.received)
        .chain(&books.refunded)
        .copied()
}
