//! Reads of a log that is partly in the database and partly in the WAL.

use std::path::Path;

use mosaik_base::rt::{self, fs};

use super::{DIR, History, simulated};
use crate::storage::{
    engine::{Change, LogEngine as _},
    redb::Redb,
    volatile::Volatile,
};

#[test]
fn reads_match_memory_engine_and_rarely_checkpoint() {
    simulated(1, async |_| {
        let disk = Redb::open(Path::new(DIR)).unwrap();
        let memory = Volatile::new();
        let commit = |change| assert_eq!(disk.commit(&[&change]), memory.commit(&[&change]));
        let mut history = History::new("g", 1);
        let group = history.group;
        commit(Change::Open { group, boot: 0 });
        let mut checkpoints = 0;
        for _ in 0..300 {
            let ops = history.next_ops();
            history.state.apply(&ops).unwrap();
            history.ops.push(ops.clone());
            commit(Change::Write {
                group,
                incarnation: 1,
                ops,
            });
            let end = history.state.next().saturating_sub(rt::random_u64() % 20);
            let before = fs::read(disk.path()).unwrap();
            assert_eq!(
                disk.read(group, 0..end, usize::MAX),
                memory.read(group, 0..end, usize::MAX)
            );
            checkpoints += u32::from(fs::read(disk.path()).unwrap() != before);
        }
        assert!((1..100).contains(&checkpoints), "{checkpoints}");
    });
}
