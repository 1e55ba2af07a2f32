//! The parts around an application: its `main`, its servers, and external systems.

use std::{
    collections::BTreeSet,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use futures::FutureExt as _;
use mosaik::sim::{External, NoAnswer, World};
use mosaik_tests::simulated;

use crate::log::capture;

const SECOND: Duration = Duration::from_secs(1);

/// Returns the formatted message with which `run` panics.
pub(crate) fn panic_of(run: impl FnOnce()) -> Option<String> {
    let panic = catch_unwind(AssertUnwindSafe(run)).err()?;
    Some(*panic.downcast().unwrap())
}

#[test]
fn error_of_a_program_fails_the_run() {
    let world = World::new(1);
    world.host("a").try_start(|_| async { Err("no config") });
    let why = panic_of(|| world.run(world.sleep(SECOND)));
    assert_eq!(why.unwrap(), "the program of a failed: no config");
}

#[test]
fn request_outlives_its_crashed_caller() {
    let world = World::new(1);
    let (host, system) = (world.host("a"), External::new(&world, 0));
    system.set_latency(SECOND);
    world.run(async {
        let client = system.clone();
        let sent = host.run(async move { client.call(|it| *it += 1).now_or_never() });
        assert_eq!(sent.await, Ok(None));
        host.crash().await;
        assert_eq!(system.with(|it| *it), 0);
        world.sleep(2 * SECOND).await;
        assert_eq!(system.with(|it| *it), 1);
    });
}

#[test]
fn loss_takes_requests_and_answers() {
    // Each outcome says whether the request ran, and whether its answer arrived.
    let check = |loss, expected: &[(bool, bool)]| {
        let world = World::new(1);
        let system = External::new(&world, false);
        system.set_loss(loss);
        let outcomes = (0..50).map(|_| {
            let answer = world.run(system.call(|it| *it = true));
            (system.with(std::mem::take), answer != Err(NoAnswer))
        });
        assert_eq!(Vec::from_iter(BTreeSet::from_iter(outcomes)), expected);
    };
    check(0.0, &[(true, true)]);
    check(0.5, &[(false, false), (true, false), (true, true)]);
    check(1.0, &[(false, false)]);
}

#[test]
fn bad_loss_and_panicking_request_fail_the_test() {
    let world = World::new(1);
    let system = External::new(&world, 7);
    assert!(
        panic_of(|| system.set_loss(5.0))
            .unwrap()
            .contains("between 0 and 1")
    );
    let call = system.call(|it| assert!(*it == 0, "row {it}"));
    assert_eq!(panic_of(|| world.run(call).unwrap()).unwrap(), "row 7");
}

struct Bell(Arc<u8>);

#[mosaik::service]
impl Bell {
    #[call]
    fn ring(&self) -> u8 {
        *self.0
    }
}

#[test]
fn dropped_server_warns_and_detached_server_stays() {
    let world = World::new(1);
    capture(|log| {
        world.run(async {
            let network = simulated(&world, &world.host("a")).await;
            let tone = Arc::new(7);
            let serve = || Bell(tone.clone()).serve(&network);
            let _ = serve();
            assert_eq!(log.warnings("dropped at once").len(), 1);

            serve().close().await;
            let kept = serve();
            world.sleep(SECOND).await;
            drop(kept);
            serve().detach();
            assert_eq!(Bell::client(&network).ring().await.unwrap(), 7);
            assert_eq!(log.warnings("dropped at once").len(), 1);
            network.shutdown().await;
            assert_eq!(Arc::strong_count(&tone), 1);
        });
    });
}
