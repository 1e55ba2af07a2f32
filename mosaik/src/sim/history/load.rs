//! Tests that checks of large histories stay cheap, or report that they cannot decide.
//!
//! Bounds are in steps, not in seconds, so that they hold on any machine.

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::{
    Model, Operation, OperationId, Position, Violation, check_linearizable,
    check_linearizable_within, check_log,
    samples::{Store, StoreOp, StoreRet},
};

/// Concurrent clients that each send sequential requests to a correct store.
struct Workload {
    clients: u64,
    operations: usize,
    keys: u8,
    /// Operations of unknown outcome per thousand. Half of them take effect.
    unknown: u32,
    /// Generates a write from a key and a unique number.
    writes: fn(&mut StdRng, u8, u64) -> StoreOp,
}

fn put_unique(_: &mut StdRng, key: u8, unique: u64) -> StoreOp {
    StoreOp::Put(key, unique)
}

fn put_small(random: &mut StdRng, key: u8, _: u64) -> StoreOp {
    StoreOp::Put(key, random.random_range(0..4))
}

fn add(_: &mut StdRng, key: u8, _: u64) -> StoreOp {
    StoreOp::Add(key, 1)
}

fn mixed(random: &mut StdRng, key: u8, unique: u64) -> StoreOp {
    match random.random_range(0..3) {
        0 => StoreOp::Put(key, unique % 5),
        1 => StoreOp::CompareAndSet(key, unique % 5, unique % 7),
        _ => StoreOp::Add(key, 1),
    }
}

type Recorded = (Vec<Operation<StoreOp, StoreRet>>, Vec<(u64, OperationId)>);

impl Workload {
    /// Returns the history and the corresponding log.
    fn run(&self, seed: u64) -> Recorded {
        let mut random = StdRng::seed_from_u64(seed);
        let mut free_at = vec![0; self.clients as usize];
        let mut asked = Vec::new();
        for number in 0..self.operations as u64 {
            let client = random.random_range(0..self.clients);
            let invoked = free_at[client as usize] + random.random_range(1..20);
            let length: u64 = random.random_range(1..100);
            free_at[client as usize] = invoked + length;
            let key = random.random_range(0..self.keys);
            let op = if random.random_bool(0.5) {
                StoreOp::Get(key)
            } else {
                (self.writes)(&mut random, key, number)
            };
            let point = invoked + random.random_range(0..=length);
            let operation = Operation::new(number.into(), client, op, invoked);
            asked.push((point, invoked + length, operation));
        }
        asked.sort_by_key(|(point, _, operation)| (*point, operation.id()));
        self.answer(&mut random, asked)
    }

    fn answer(
        &self,
        random: &mut StdRng,
        asked: Vec<(u64, u64, Operation<StoreOp, StoreRet>)>,
    ) -> Recorded {
        let mut states = vec![0; usize::from(self.keys)];
        let mut log = Vec::new();
        let mut operations = Vec::new();
        for (_, completed, operation) in asked {
            let is_unknown = random.random_ratio(self.unknown, 1000);
            if is_unknown && random.random_bool(0.5) {
                operations.push(operation);
                continue;
            }
            let key = Store.key(operation.op());
            let ret = Store.apply(&mut states[usize::from(key)], operation.op());
            let position = if Store.is_read(operation.op()) {
                Position::After(log.len() as u64)
            } else {
                log.push((log.len() as u64 + 1, operation.id()));
                Position::Entry(log.len() as u64)
            };
            operations.push(if is_unknown {
                operation
            } else {
                operation.ok_at(completed, ret, position)
            });
        }
        (operations, log)
    }
}

/// Fifty keys, ten clients, five thousand operations, one in fifty of unknown outcome.
fn usual(writes: fn(&mut StdRng, u8, u64) -> StoreOp) -> Workload {
    Workload {
        clients: 10,
        operations: 5_000,
        keys: 50,
        unknown: 20,
        writes,
    }
}

/// Makes one read in the middle return a value that was never written.
fn spoil(operations: &mut [Operation<StoreOp, StoreRet>]) -> OperationId {
    let is_read =
        |one: &Operation<StoreOp, StoreRet>| Store.is_read(one.op()) && one.completed().is_some();
    let middle = operations.len() / 2;
    let mut rest = operations[middle..].iter_mut();
    let read = rest.find(|one| is_read(one)).expect("half are reads");
    let completed = read.completed().unwrap();
    let position = read.position().unwrap();
    *read = read
        .clone()
        .ok_at(completed, StoreRet::Value(u64::MAX), position);
    read.id()
}

#[test]
fn typical_history_takes_few_steps_per_operation() {
    for writes in [put_unique, put_small, add, mixed] {
        for seed in 0..3 {
            let (operations, log) = usual(writes).run(seed);
            let report = check_linearizable(&Store, &operations).unwrap();
            assert_eq!((report.keys, report.ok + report.unknown), (50, 5_000));
            assert!(report.unknown > 50 && report.steps < 20_000, "{report:?}");
            let replayed = check_log(&Store, &operations, &log).unwrap();
            assert!(replayed.steps <= 5_000);
        }
    }
}

#[test]
fn fault_in_typical_history_is_found() {
    for writes in [put_unique, put_small, add, mixed] {
        let (mut operations, log) = usual(writes).run(7);
        let spoiled = spoil(&mut operations);
        let violation = check_linearizable(&Store, &operations).unwrap_err();
        let Violation::NotLinearizable { stuck, .. } = &violation else {
            panic!("{violation}");
        };
        assert!(stuck.iter().any(|stuck| stuck.operation.id == spoiled));
        let violation = check_log(&Store, &operations, &log).unwrap_err();
        assert!(
            matches!(violation, Violation::WrongAnswer { operation, .. } if operation.id == spoiled)
        );
    }
}

#[test]
fn many_unknown_on_one_key_stay_cheap() {
    for writes in [put_unique, put_small, add] {
        let workload = Workload {
            keys: 1,
            unknown: 200,
            operations: 1_000,
            ..usual(writes)
        };
        let (operations, _) = workload.run(1);
        let report = check_linearizable(&Store, &operations).unwrap();
        assert!(report.unknown > 150 && report.steps < 100_000, "{report:?}");
    }
}

#[test]
fn concurrent_reads_stay_cheap() {
    let reads = (0..40).map(|i| Operation::new(i.into(), i, StoreOp::Get(0), 0));
    let mut operations: Vec<_> = reads.map(|read| read.ok(9, StoreRet::Value(0))).collect();
    let wrong = Operation::new(40.into(), 40, StoreOp::Get(0), 0);
    operations.push(wrong.ok(9, StoreRet::Value(1)));
    let violation = check_linearizable_within(&Store, &operations, 100).unwrap_err();
    assert!(matches!(violation, Violation::NotLinearizable { placed, .. } if placed.len() == 40));
}

#[test]
fn unobserved_unknown_writes_stay_cheap() {
    let unknown = (0..40).map(|i| Operation::new(i.into(), i, StoreOp::Put(0, i), 0));
    let mut operations: Vec<_> = unknown.collect();
    for i in 40..60 {
        let put = Operation::new(i.into(), 0, StoreOp::Put(0, i), 2 * i);
        operations.push(put.ok(2 * i + 1, StoreRet::Done));
    }
    let wrong = Operation::new(60.into(), 0, StoreOp::Get(0), 200);
    operations.push(wrong.ok(201, StoreRet::Value(99)));
    let violation = check_linearizable_within(&Store, &operations, 3_000).unwrap_err();
    assert!(matches!(violation, Violation::NotLinearizable { placed, .. } if placed.len() == 20));
}

#[test]
fn exceeded_limit_reports_too_hard() {
    // Deciding which of these distinct amounts were added is a knapsack problem.
    let mut operations: Vec<_> = (0..40)
        .map(|i| Operation::new(i.into(), i, StoreOp::Add(0, 1 << i), 0))
        .collect();
    let read = Operation::new(40.into(), 40, StoreOp::Get(0), 0);
    operations.push(read.ok(1, StoreRet::Value(u64::MAX)));
    let violation = check_linearizable_within(&Store, &operations, 1_000).unwrap_err();
    assert!(violation.is_inconclusive());
    let expected = Violation::TooHard {
        key: "0".to_owned(),
        limit: 1_000,
        ok: 1,
        unknown: 40,
    };
    assert_eq!(violation, expected);
    // A proven violation on another key takes precedence.
    let read = Operation::new(41.into(), 40, StoreOp::Get(1), 0);
    operations.push(read.ok(1, StoreRet::Value(3)));
    let violation = check_linearizable_within(&Store, &operations, 1_000).unwrap_err();
    assert!(matches!(violation, Violation::NotLinearizable { key, .. } if key == "1"));
}
