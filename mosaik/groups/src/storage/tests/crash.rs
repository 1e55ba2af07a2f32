//! Injects a power cut or an I/O error at every disk change.

use std::{io, path::Path};

use mosaik_base::rt::{PrintOnPanic, at_every_change, fs, machine::Machine};

use super::{DIR, History, Run, group, simulated};
use crate::storage::{Failure, WriteError};

/// Number of writes per group.
const WRITES: usize = 24;

/// Concurrent writes to two groups during one run of their storage.
struct Workload {
    histories: [History; 2],
    /// The member incarnations, once they are known to be durable.
    boots: [Option<u64>; 2],
}

impl Workload {
    fn new(seed: u64) -> Self {
        Self {
            histories: [History::new("a", seed), History::new("b", seed + 1)],
            boots: [None; 2],
        }
    }

    /// Performs all writes, and stops on an error.
    async fn write(&mut self, run: &Run) -> Result<(), WriteError> {
        let mut logs = Vec::new();
        for (history, boot) in self.histories.iter().zip(&mut self.boots) {
            let log = run.storage.open_group(history.group).await?;
            assert!(boot.is_none_or(|boot| boot == log.state().boot));
            *boot = Some(log.state().boot);
            logs.push(log);
        }
        let [a, b] = &mut self.histories;
        let (a, b) = tokio::join!(a.write(&logs[0], WRITES), b.write(&logs[1], WRITES));
        a.and(b)
    }

    /// Checks the stored logs against the write histories.
    async fn check(&mut self, run: &Run) {
        for (history, boot) in self.histories.iter().zip(&self.boots) {
            let log = run.storage.open_group(history.group).await.unwrap();
            let found = log.state();
            assert!(
                boot.is_none_or(|boot| boot == found.boot),
                "the member incarnation was lost"
            );
            history.check(&log).await;
        }
    }
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The power is cut.
    Cut,
    /// Writes and syncs fail from then on.
    Fail,
    /// Writes and syncs fail until a caller has seen the error.
    FailOnce,
}

impl Fault {
    fn arm(self, machine: &Machine, after: u64) {
        machine.disk().set_faults(|faults| match self {
            Self::Cut => faults.cut_after = Some(after),
            Self::Fail | Self::FailOnce => faults.fail_after = Some((after, io::ErrorKind::Other)),
        });
    }
}

fn repair(machine: &Machine) {
    machine
        .disk()
        .set_faults(|faults| *faults = Default::default());
}

/// Injects `fault` after `after` disk changes, then cuts the power. Returns whether the fault was
/// triggered.
async fn inject(machine: &Machine, seed: u64, fault: Fault, after: u64) -> bool {
    let mut workload = Workload::new(seed);
    fault.arm(machine, after);
    let triggered = match Run::open(Path::new(DIR)).await {
        Ok(run) => {
            let written = workload.write(&run).await;
            if let Err(error) = &written {
                let is_io = matches!(error, WriteError::Failed(Failure::Io { .. }));
                assert!(is_io, "{error}");
                if matches!(fault, Fault::FailOnce) {
                    repair(machine);
                }
                let again = workload.write(&run).await.unwrap_err();
                assert_eq!(
                    &again, error,
                    "the failure must be permanent for all groups"
                );
            }
            // Closing writes the mark, which may still trigger the fault.
            run.storage.close().await;
            let failure = run.storage.failure().borrow().clone();
            machine.disk().crash();
            run.kill().await;
            written.is_err() || failure.is_some()
        }
        Err(error) => {
            assert!(error.to_string().contains(DIR), "{error}");
            machine.disk().crash();
            true
        }
    };
    repair(machine);
    // Recovery must survive a power cut too.
    Fault::Cut.arm(machine, seed % 31);
    if let Ok(run) = Run::open(Path::new(DIR)).await {
        machine.disk().crash();
        run.kill().await;
    }
    machine.disk().crash();
    let run = Run::open(Path::new(DIR)).await.unwrap();
    workload.check(&run).await;
    run.storage.close().await;
    triggered
}

/// Like `inject`, while the database is rewritten twice under writes. A failed copy must not harm the running logs.
async fn inject_into_rewrite(machine: &Machine, seed: u64, fault: Fault, after: u64) -> bool {
    let mut workload = Workload::new(seed);
    let run = Run::open(Path::new(DIR)).await.unwrap();
    workload.write(&run).await.unwrap();
    let other = run.storage.open_group(group("other")).await.unwrap();
    fault.arm(machine, after);
    let rewrites = async {
        let first = other.shrink_files().await;
        if first.is_err() && matches!(fault, Fault::FailOnce) {
            repair(machine);
        }
        first.and(other.shrink_files().await)
    };
    let (rewritten, written) = tokio::join!(rewrites, workload.write(&run));
    machine.disk().crash();
    run.kill().await;
    repair(machine);
    let run = Run::open(Path::new(DIR)).await.unwrap();
    workload.check(&run).await;
    assert_eq!(fs::list(Path::new(DIR)).unwrap().len(), 3);
    run.storage.close().await;
    rewritten.is_err() || written.is_err()
}

#[test]
#[ignore = "long"]
fn acked_writes_survive_any_fault_in_a_rewrite() {
    at_every_change(Fault::Cut, 0..2, 100, inject_into_rewrite);
    at_every_change(Fault::FailOnce, 2..3, 100, inject_into_rewrite);
}

/// Without faults, the engine holds exactly the data that was written.
#[test]
fn writes_without_faults_are_read_back() {
    for seed in 0..100 {
        simulated(seed, async |machine| {
            let _named = PrintOnPanic(Fault::Cut, seed, u64::MAX);
            let mut workload = Workload::new(seed);
            let run = Run::open(Path::new(DIR)).await.unwrap();
            workload.write(&run).await.unwrap();
            workload.check(&run).await;
            run.storage.close().await;
            machine.disk().crash();
            let run = Run::open(Path::new(DIR)).await.unwrap();
            workload.check(&run).await;
        });
    }
}

#[test]
#[ignore = "long"]
fn acked_writes_survive_any_power_cut() {
    at_every_change(Fault::Cut, 0..3, 100, inject);
}

#[test]
fn acked_writes_survive_persistent_errors() {
    at_every_change(Fault::Fail, 0..1, 100, inject);
}

#[test]
fn acked_writes_survive_transient_error() {
    at_every_change(Fault::FailOnce, 0..1, 100, inject);
}

#[test]
fn acked_writes_survive_power_cut_during_close() {
    for after in 0..40 {
        simulated(after, async |machine| {
            let _named = PrintOnPanic(Fault::Cut, after, after);
            let mut workload = Workload::new(after);
            let run = Run::open(Path::new(DIR)).await.unwrap();
            workload.write(&run).await.unwrap();
            Fault::Cut.arm(&machine, after);
            run.storage.close().await;
            machine.disk().crash();
            run.kill().await;
            repair(&machine);
            let run = Run::open(Path::new(DIR)).await.unwrap();
            workload.check(&run).await;
        });
    }
}
