//! Runs unit tests on one simulated machine.

use std::net::{IpAddr, Ipv4Addr};

use tokio::sync::mpsc;

use super::machine::Machine;

/// Runs `scenario` in virtual time, as a program on a machine with a disk of its own.
pub(crate) fn simulated<F: Future>(seed: u64, scenario: impl FnOnce(Machine) -> F) -> F::Output {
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
        let machine = Machine::new("m", IpAddr::V4(Ipv4Addr::LOCALHOST), seed, panics);
        let _outside = Outside(Machine::set_outside(Some(machine.clone())));
        scenario(machine).await
    })
}
