//! Follows a group's log through crashes, partitions, panics, an import and a switch, and replays the recording.
//!
//! The replay must arrive at each state that a member has exported on the way. It is then repeated
//! with planted changes of behaviour, and must fail exactly if the change has altered a result.

use std::{
    cell::{Cell, RefCell},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::FutureExt as _;
use mosaik::{
    Network,
    cli::{Console, simulate_with},
    groups::{Export, Upgrade},
    outbox::EffectKey,
    sim::{Host, Nemesis, World},
    testing::{Compared, Replay, ReplayError},
};
use mosaik_tests::{Simulation, Wait, build_on, campaign_faults, campaign_seeds};
use tokio::sync::oneshot;

const NETWORK: &str = "recorded";
const GROUP: &str = "recorded shop";
const PATIENCE: Wait = Wait::secs(300).every_millis(500);

/// A change of behaviour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Plant {
    /// Orders of this amount return another total.
    Total(u64),
    /// Orders of this amount panic.
    Panic(u64),
    /// Orders of this amount set no timer.
    Timer(u64),
    /// The second revision charges the fee of the first.
    Revision,
}

thread_local! {
    /// Set only during a replay, which never lets the members run.
    static PLANT: Cell<Option<Plant>> = const { Cell::new(None) };
    /// Whether the replay has run the planted code.
    static HAS_STRUCK: Cell<bool> = const { Cell::new(false) };
}

fn strikes(plant: Plant) -> bool {
    let is_planted = PLANT.get() == Some(plant);
    HAS_STRUCK.set(HAS_STRUCK.get() || is_planted);
    is_planted
}

async fn ship(_: EffectKey, _amount: u64) -> anyhow::Result<()> {
    tokio::time::sleep(Duration::from_millis(30)).await;
    Ok(())
}

macro_rules! release {
    ($module:ident, [$($options:tt)*], $is_revised:expr) => {
        mod $module {
            use std::time::Duration;

            use mosaik::{Ctx, PeerId, outbox::Outbox};
            use rand::Rng as _;

            use super::{Plant, strikes};

            #[mosaik::group(name = "recorded shop", founders = 3, event = u64, $($options)*)]
            #[derive(Default)]
            pub(super) struct Shop {
                total: u64,
                reminders: u64,
                last_caller: Option<PeerId>,
                #[outbox(run = super::ship)]
                parcels: Outbox<u64>,
            }

            #[mosaik::group]
            impl Shop {
                #[command]
                pub(super) fn order(&mut self, ctx: &Ctx, amount: u64) -> (u64, bool) {
                    let is_revised: fn(&Ctx) -> bool = $is_revised;
                    let fee = u64::from(is_revised(ctx) && !strikes(Plant::Revision));
                    self.total += amount + fee + ctx.rng().next_u64() % 3;
                    self.last_caller = Some(ctx.caller());
                    self.parcels.send(ctx, amount);
                    ctx.emit(self.total);
                    // The members must undo all of the above.
                    assert!(amount != 13 && !strikes(Plant::Panic(amount)), "unlucky");
                    let reminds = !strikes(Plant::Timer(amount));
                    if reminds {
                        Self::timers(ctx).remind(amount).after(Duration::from_millis(700));
                    }
                    (self.total + u64::from(strikes(Plant::Total(amount))), reminds)
                }

                #[timer]
                fn remind(&mut self, amount: u64) {
                    self.reminders += 1;
                    assert!(amount != 17, "unlucky");
                }
            }
        }
    };
}

release!(first, [], |_| false);
release!(second, [revision = 1..=2], |ctx| ctx.revision() == 2);

#[test]
#[ignore = "heavy"]
fn recording_replays_to_the_states_of_members() {
    Simulation::DEFAULT.run_each(campaign_seeds(0..6), async |world| {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("shop.recording");
        let hosts = world.make_hosts(3);
        let is_deployed = Arc::new(AtomicBool::new(false));
        for host in &hosts {
            start_member(host, &hosts, &is_deployed);
        }
        let desk = world.host("desk");
        let operator = build_on(&desk, desk.builder(NETWORK, &hosts)).await;
        let shop = first::Shop::connect(&operator);
        let is_online = async || shop.order(1).await.is_ok();
        PATIENCE.until_async(is_online).await;

        let exports = RefCell::new(Vec::new());
        let (stop, stopped) = oneshot::channel();
        let story = async {
            tokio::select! {
                biased;
                () = operate(world, &hosts, &operator, &is_deployed) => {}
                () = keep_ordering(world, &shop) => {}
                () = keep_ordering(world, &shop) => {}
                () = keep_exporting(world, &operator, &exports) => {}
            }
            let last = PATIENCE
                .retry("the last export", async || export(&operator).await)
                .await;
            let is_recorded = || check_states(&file, std::slice::from_ref(&last)) == 1;
            PATIENCE.until(is_recorded).await;
            stop.send(()).unwrap();
        };
        tokio::join!(story, follow(world, &hosts, &file, stopped));

        let exports = exports.into_inner();
        let compared = check_states(&file, &exports);
        let report = Replay::<second::Shop>::open(&file).unwrap().run().unwrap();
        println!(
            "{compared} of {} states are compared; {report}",
            exports.len()
        );
        assert!(compared > exports.len() / 2 && report.covers(Compared::Results));
        check_plants(world, &file);
    });
}

fn start_member(host: &Host, hosts: &[Host], is_deployed: &Arc<AtomicBool>) {
    let hosts = hosts.to_vec();
    let is_deployed = is_deployed.clone();
    host.start(move |host| {
        let builder = host.builder(NETWORK, &hosts).data_dir("/data");
        let is_deployed = is_deployed.load(Ordering::Relaxed);
        async move {
            let node = builder.build().await.unwrap();
            let _first = (!is_deployed).then(|| first::Shop::join(&node));
            let _second = is_deployed.then(|| second::Shop::join(&node));
            std::future::pending::<()>().await;
        }
    });
}

/// Runs `mosaik group record --follow` until it is stopped.
async fn follow(world: &World, hosts: &[Host], file: &Path, stopped: oneshot::Receiver<()>) {
    let peers = Vec::from_iter(hosts.iter().map(|host| host.addr().to_string())).join(",");
    let record = ["group", "record", GROUP, file.to_str().unwrap(), "--follow"];
    let joining = ["--network", NETWORK, "--offline", "--bootstrap", &peers];
    let console = Console {
        stdin: std::future::pending().boxed().shared(),
        stdout: Box::new(|line| println!("{line}")),
        stderr: Box::new(|line| println!("{line}")),
    };
    let shell = world.host("shell");
    let args = [record, joining].concat();
    let code = simulate_with(&shell, &args, console, stopped.map(drop).boxed()).await;
    assert_eq!(code.unwrap(), 130);
}

/// Causes faults, an import, a deployment with its switch, and further faults.
async fn operate(world: &World, hosts: &[Host], operator: &Network, is_deployed: &AtomicBool) {
    let names = Vec::from_iter(hosts.iter().map(|host| host.name().to_owned()));
    let faults = async || {
        let schedule =
            campaign_faults(Nemesis::default()).schedule(world.random(0..u64::MAX), &names);
        schedule.carry_out(world).await;
    };
    let groups = operator.groups();
    // The follower gives up if it cannot reach the group at its start.
    world.sleep(Duration::from_secs(10)).await;
    let earlier = PATIENCE
        .retry("an export", async || export(operator).await)
        .await;
    faults().await;

    let import = async || {
        let mut steps = groups.import(earlier.clone(), None, None, true).await?;
        while steps.next().await?.is_some() {}
        anyhow::Ok(())
    };
    PATIENCE.until_async(async || import().await.is_ok()).await;

    is_deployed.store(true, Ordering::Relaxed);
    for host in hosts {
        host.crash().await;
        host.restart().await;
        world.sleep(Duration::from_secs(5)).await;
    }
    let has_switched = async || groups.upgrade(GROUP, Upgrade::Now, None).await == Ok(1);
    PATIENCE.until_async(has_switched).await;
    faults().await;
}

async fn keep_ordering(world: &World, shop: &first::ShopClient) {
    loop {
        // Calls fail during faults and at the unlucky amount, and the log decides what has happened.
        drop(shop.order(world.random(1..100)).await);
        world
            .sleep(world.random_duration(Duration::from_millis(200)))
            .await;
    }
}

async fn keep_exporting(world: &World, operator: &Network, exports: &RefCell<Vec<Export>>) {
    loop {
        world.sleep(Duration::from_secs(4)).await;
        let exported = export(operator).await;
        exports.borrow_mut().extend(exported);
    }
}

/// Exports a state that a quorum has confirmed.
async fn export(operator: &Network) -> Result<Export, String> {
    let exporting = operator.groups().export(GROUP, None, None).await;
    let exporting = exporting.map_err(|error| error.to_string())?;
    if !exporting.is_current() {
        return Err("the state is not confirmed".into());
    }
    exporting.collect().await.map_err(|error| error.to_string())
}

/// Compares the replay with each export that the recording reaches. Returns their number.
fn check_states(file: &Path, exports: &[Export]) -> usize {
    let mut replay = Replay::<second::Shop>::open(file).unwrap();
    let mut compared = 0;
    for expected in exports {
        match replay.stop_before(expected.header.version + 1) {
            Ok(_) => {
                assert_eq!(replay.export().unwrap(), *expected);
                compared += 1;
            }
            Err(ReplayError::OutOfReach(_)) => {}
            Err(error) => panic!("{error}"),
        }
    }
    compared
}

fn check_plants(world: &World, file: &Path) {
    let mut plants = vec![Plant::Revision, Plant::Total(100)];
    for _ in 0..3 {
        plants.extend(
            [Plant::Total, Plant::Panic, Plant::Timer].map(|plant| plant(world.random(1..100))),
        );
    }
    let mut found = 0;
    for plant in plants {
        let mut replay = Replay::<second::Shop>::open(file).unwrap();
        PLANT.set(Some(plant));
        let mut struck_at = None;
        let result = loop {
            match replay.step() {
                Ok(Some(index)) => struck_at = struck_at.or(HAS_STRUCK.get().then_some(index)),
                Ok(None) => break Ok(()),
                Err(error) => break Err(error),
            }
        };
        PLANT.set(None);
        assert_eq!(
            result.is_err(),
            HAS_STRUCK.replace(false),
            "{plant:?}: {result:?}"
        );
        match (result, struck_at) {
            (Ok(()), _) => {}
            // Unless the failing step itself has struck, the named range must hold the earlier strike.
            (Err(ReplayError::Differs { entries, .. }), Some(index))
                if entries.contains(&index) =>
            {
                found += 1
            }
            (Err(ReplayError::Differs { .. } | ReplayError::Panicked { .. }), None) => found += 1,
            (Err(error), _) => panic!("{plant:?} has struck at {struck_at:?}: {error}"),
        }
    }
    assert!(found > 0, "no planted change has altered a result");
}
