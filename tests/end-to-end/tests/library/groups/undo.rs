//! Local reads that occupy all threads of a runtime while an entry is undone.

use std::sync::{
    OnceLock,
    atomic::{AtomicBool, Ordering::SeqCst},
};

use mosaik_tests::{Wait, loopback, unique, until, within};
use tokio::runtime::Handle;

static HAS_RUN: AtomicBool = AtomicBool::new(false);
static IS_REPLAYING: AtomicBool = AtomicBool::new(false);
static IS_READING: AtomicBool = AtomicBool::new(false);
static HAS_READ: AtomicBool = AtomicBool::new(false);
static RUNTIME: OnceLock<Handle> = OnceLock::new();

/// Takes the only blocking thread until the read has returned.
///
/// That must not happen before the command runs, because a command moves to that thread if the one before it was slow.
fn occupy_blocking_pool() {
    let wait = || Wait::secs(60).block_until(&|| HAS_READ.load(SeqCst));
    drop(RUNTIME.get().unwrap().spawn_blocking(wait));
}

#[mosaik::group(name = "slow purse", founders = 1)]
#[derive(Default)]
struct Purse {
    cents: u64,
}

#[mosaik::group]
impl Purse {
    /// In a replay, waits for the runtime's only thread to begin a read.
    #[command]
    fn deposit(&mut self) {
        if HAS_RUN.load(SeqCst) && !IS_REPLAYING.swap(true, SeqCst) {
            Wait::secs(10).block_until(&|| IS_READING.load(SeqCst));
        }
        self.cents += 1;
    }

    /// Empties the purse in its second run, so the replica fails the leader's seal.
    #[command]
    fn gamble(&mut self) {
        if HAS_RUN.swap(true, SeqCst) {
            self.cents = 0;
            occupy_blocking_pool();
        }
    }

    #[query]
    fn cents(&self) -> u64 {
        self.cents
    }
}

#[test]
fn local_read_on_the_only_thread_waits_for_the_undo() {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().max_blocking_threads(1).build();
    runtime.unwrap().block_on(async {
        RUNTIME.set(Handle::current()).unwrap();
        let network = loopback(&unique("undo")).build().await.unwrap();
        let purse = Purse::join(&network);
        for _ in 0..200 {
            within(purse.deposit()).await.unwrap();
        }
        let reading = async {
            until(|| IS_REPLAYING.load(SeqCst)).await;
            IS_READING.store(true, SeqCst);
            assert_eq!(purse.local().cents(), 200);
            assert!(purse.is_online());
            HAS_READ.store(true, SeqCst);
        };
        let (gambled, ()) = tokio::join!(within(purse.gamble()), reading);
        gambled.unwrap();
        assert_eq!(within(purse.cents()).await.unwrap(), 200);
    });
}
