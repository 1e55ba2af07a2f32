//! Runs unit tests on one simulated machine.

use std::{
    fmt::Debug,
    net::{IpAddr, Ipv4Addr},
    ops::Range,
};

use tokio::sync::mpsc;

use super::machine::Machine;

/// Runs `scenario` in virtual time, as a program on a machine with a disk of its own.
pub fn simulated<F: Future>(seed: u64, scenario: impl FnOnce(Machine) -> F) -> F::Output {
    struct Outside(Option<Machine>);
    impl Drop for Outside {
        fn drop(&mut self) {
            Machine::set_outside(self.0.take());
        }
    }
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().start_paused(true).build().unwrap();
    runtime.block_on(async move {
        let (panics, _) = mpsc::channel(1);
        let machine = Machine::new(
            "m",
            IpAddr::V4(Ipv4Addr::LOCALHOST),
            seed,
            super::now(),
            panics,
        );
        let _outside = Outside(Machine::set_outside(Some(machine.clone())));
        scenario(machine).await
    })
}

/// Runs `inject` with a fault after 0, 1, 2 … disk changes, until `inject` returns that the fault no
/// longer strikes. `inject` receives the seed and that number, which must come to exceed `least`.
pub fn at_every_change<F: Debug + Copy>(
    fault: F,
    seeds: Range<u64>,
    least: u64,
    inject: impl AsyncFn(&Machine, u64, F, u64) -> bool,
) {
    for seed in seeds {
        let strikes = |after: &u64| {
            let _named = PrintOnPanic(fault, seed, *after);
            let seed = seed * 1000 + after;
            simulated(seed, async |machine| {
                inject(&machine, seed, fault, *after).await
            })
        };
        let changes = (0..).take_while(strikes).count() as u64;
        assert!(changes > least, "only {changes} disk changes were tested");
    }
}

/// Prints the fault, the seed and the number of disk changes of a run that panics.
pub struct PrintOnPanic<F: Debug>(pub F, pub u64, pub u64);

impl<F: Debug> Drop for PrintOnPanic<F> {
    #[expect(clippy::print_stderr, reason = "identifies the failing run")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            let Self(fault, seed, after) = self;
            eprintln!("{fault:?} after {after} changes, with seed {seed}");
        }
    }
}
