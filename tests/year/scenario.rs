//! The operator's year: deployments, rollbacks and drills.

use std::time::Duration;

use futures::future::join_all;
use mosaik_tests::campaign_size;
use tokio::time::Instant;

use super::{
    books::Book,
    load::Load,
    releases::{Program, RELEASES, Step},
    shop::{BULKY_PARCELS, POSTPONED_PARCEL},
    site::{Machines, Site},
};

/// The number of releases in a short campaign. They lead from one node in memory to three durable nodes, and include a rollback.
const SHORT_YEAR: usize = 4;

/// Lives through all releases, and panics if a check fails.
pub(crate) async fn live<M: Machines>(machines: &M) {
    let site = Site::new(machines, "shop").await;
    let load = Load::default();
    let customers = load.run(site.shop.clone(), M::PAUSE);
    let mut year = Year {
        machines,
        site,
        load: &load,
        began: Instant::now(),
        backups: 0,
        bulky_parcels: 0,
    };
    tokio::select! {
        biased;
        () = customers => unreachable!("the load never ends"),
        () = Box::pin(year.release_all()) => {}
    }
    year.site.front.shutdown().await;
}

struct Year<'a, M> {
    machines: &'a M,
    site: Site<'a, M>,
    load: &'a Load,
    began: Instant,
    backups: usize,
    bulky_parcels: u64,
}

impl<M: Machines> Year<'_, M> {
    async fn release_all(&mut self) {
        let mut rolls_back = self.toss();
        let releases = campaign_size(RELEASES, &RELEASES[..SHORT_YEAR]);
        for (index, release) in releases.iter().enumerate() {
            self.note(&format!("release {}: {}", index + 1, release.name));
            self.take(release.before).await;
            self.deploy(index).await;
            self.take(release.on_trial).await;
            if release.is_reversible {
                if rolls_back {
                    self.check().await;
                    // Without a hold, a switch would come in this time.
                    tokio::time::sleep(3 * Program::of(index).options.upgrade_after).await;
                    self.note("the release is rolled back");
                    self.deploy(index - 1).await;
                    self.drill(index - 1).await;
                    self.note("the release is deployed again");
                    self.deploy(index).await;
                }
                rolls_back = !rolls_back;
            }
            self.take(release.after).await;
            self.drill(index).await;
        }
        self.check().await;
        self.site.command(&["status"]).await;
        self.site.audit_as_newcomer(&self.load.receipts()).await;
        let writes: usize = self.load.receipts().values().map(|book| book.len()).sum();
        self.note(&format!("all {writes} acknowledged writes are kept"));
    }

    async fn take(&self, steps: &[Step]) {
        for step in steps {
            self.note(&format!("{step:?}"));
            match *step {
                Step::Run(line) => self.site.operate(&Vec::from_iter(line.split(' '))).await,
                Step::Delete(name) => self.site.command(&["delete", name, "--yes"]).await,
                Step::Use(book) => self.load.add(book).await,
                Step::Abandon(book) => self.load.abandon(book).await,
                Step::Await(book, result) => self.load.await_result(book, result).await,
                Step::PostponeParcel => {
                    let sent = self.site.shop.write(Book::Parcels, POSTPONED_PARCEL).await;
                    sent.unwrap().unwrap();
                }
                Step::MoveStock => {
                    while !self.site.shop.move_stock().await.unwrap().unwrap() {
                        self.load.hurry();
                    }
                }
            }
        }
    }

    /// Starts the further nodes of a release, and then replaces the earlier nodes in a random order.
    async fn deploy(&mut self, release: usize) {
        let mut earlier = Vec::from_iter(0..self.site.nodes.len());
        for at in earlier.len()..Program::of(release).nodes {
            self.site.add_node(release);
            self.roll_out(at, release).await;
        }
        if self.load.last_result(Book::Parcels).is_some() {
            let number = BULKY_PARCELS + self.bulky_parcels;
            self.bulky_parcels += 1;
            self.load
                .write(&self.site.shop, Book::Parcels, number)
                .await;
        }
        while !earlier.is_empty() {
            let at = earlier.swap_remove(self.pick(earlier.len()));
            self.stop(at, RELEASES[release].drops).await;
            // A node keeps its id in its data directory.
            if !Program::of(self.site.nodes[at].release).has_disks {
                self.site.nodes[at].secret_key = self.site.new_secret_key();
            }
            self.roll_out(at, release).await;
        }
    }

    async fn roll_out(&mut self, at: usize, release: usize) {
        self.site.nodes[at].release = release;
        let mut launch = self.site.nodes[at].clone();
        launch.is_rollout = true;
        self.machines.start(&launch);
        self.site.await_ready(at).await;
    }

    async fn stop(&self, at: usize, dropped: Option<&str>) {
        let name = &self.site.nodes[at].name;
        self.site.await_may_stop(at, dropped).await;
        self.note(&format!("{name} stops"));
        self.put_calls_in_flight().await;
        self.machines.stop(name).await;
        self.load.hurry();
    }

    /// Checks the deployed release, and tries it with all drills if it is durable.
    async fn drill(&mut self, release: usize) {
        self.check().await;
        // A short year has the drills only after its last release.
        let is_due = campaign_size(true, release == SHORT_YEAR - 1);
        if is_due && Program::of(release).has_disks {
            self.replace_disk().await;
            self.restart_all().await;
            self.restore_elsewhere(release).await;
        }
    }

    async fn replace_disk(&mut self) {
        let at = self.pick(self.site.nodes.len());
        let name = self.site.nodes[at].name.clone();
        let is_sudden = self.toss();
        // A deployment may keep the secret key outside the data directory.
        let keeps_id = self.toss();
        self.note(&format!(
            "{name} gets a new disk (sudden: {is_sudden}, same id: {keeps_id})"
        ));
        if is_sudden {
            self.load.begin_outage();
            self.put_calls_in_flight().await;
            self.machines.kill(&name).await;
        } else {
            self.stop(at, None).await;
        }
        self.machines.wipe(&name);
        if !keeps_id {
            self.site.nodes[at].secret_key = self.site.new_secret_key();
        }
        self.machines.start(&self.site.nodes[at]);
        self.check().await;
    }

    async fn restart_all(&self) {
        let is_sudden = self.toss();
        self.note(&format!("all nodes restart (sudden: {is_sudden})"));
        self.load.begin_outage();
        self.put_calls_in_flight().await;
        let ending = self.site.nodes.iter().map(async |node| match is_sudden {
            true => self.machines.kill(&node.name).await,
            false => self.machines.stop(&node.name).await,
        });
        join_all(ending).await;
        for node in &self.site.nodes {
            self.machines.start(node);
        }
        self.check().await;
    }

    async fn restore_elsewhere(&mut self, release: usize) {
        self.note("a backup is restored elsewhere");
        let folder = tempfile::tempdir().expect("a temporary folder");
        let backup = folder.path().to_str().expect("a path in UTF-8");
        let receipts = self.load.receipts();
        // The queue and the till are not saved at one instant, so the backup owes only the parcels that are shipped by now.
        self.site.await_shipped(&receipts).await;
        self.site.operate(&["backup", backup]).await;

        self.backups += 1;
        let mut copy = Site::new(self.machines, &format!("copy{}", self.backups)).await;
        for _ in &self.site.nodes {
            let launch = copy.add_node(release);
            launch.awaits_restore = true;
            self.machines.start(launch);
        }
        copy.operate(&["restore", backup]).await;
        copy.await_green().await;
        copy.audit(&receipts).await;
        copy.front.shutdown().await;
        for node in &copy.nodes {
            self.machines.kill(&node.name).await;
            self.machines.wipe(&node.name);
        }
    }

    async fn check(&self) {
        self.site.await_green().await;
        self.load.end_outage().await;
        let receipts = self.load.receipts();
        self.site.await_shipped(&receipts).await;
        self.site.audit(&receipts).await;
    }

    /// Returns at a random point in the life of some calls.
    async fn put_calls_in_flight(&self) {
        self.load.hurry();
        tokio::time::sleep(Duration::from_millis(self.machines.random(10))).await;
    }

    fn pick(&self, count: usize) -> usize {
        self.machines.random(count as u64) as usize
    }

    fn toss(&self) -> bool {
        self.pick(2) == 0
    }

    fn note(&self, what: &str) {
        println!("{:7.1} s  {what}", self.began.elapsed().as_secs_f64());
    }
}
