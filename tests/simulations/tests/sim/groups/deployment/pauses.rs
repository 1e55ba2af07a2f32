//! A switch without `previous` puts no work on the whole state in the way of commands.
//!
//! Such work takes no virtual time. So the test watches for decoded states, and slows the count of early values down with a slow link.

use std::{collections::BTreeSet, mem};

use bytes::Bytes;
use futures::FutureExt as _;
use mosaik::sim::Conditions;

use super::{
    programs::{Orders, Reply},
    *,
};

/// The time that one follower's responses take, and with them each count of early values.
const COUNT_TIME: Duration = Duration::from_millis(200);

/// The address of the rows in each state that has run a command, which includes the leader's second copy. Clones share
/// their rows, so only a decoded state adds an address.
static ADDRESSES: Mutex<BTreeSet<usize>> = Mutex::new(BTreeSet::new());

fn note_address(rows: &Bytes) {
    ADDRESSES.lock().unwrap().insert(rows.as_ptr().addr());
}

fn take_addresses() -> BTreeSet<usize> {
    mem::take(&mut *ADDRESSES.lock().unwrap())
}

macro_rules! version {
    ($module:ident, $name:literal, {$($field:tt)*}) => {
        mod $module {
            use super::*;

            #[mosaik::group(name = $name, founders = 3, voters = 3)]
            #[derive(Debug, Default)]
            struct State {
                rows: Bytes,
                last: u64,
                $($field)*
            }

            #[mosaik::group]
            impl State {
                #[command]
                fn place(&mut self, id: u64) -> u64 {
                    if self.rows.is_empty() {
                        self.rows = Bytes::from(vec![7_u8; 64]);
                    }
                    note_address(&self.rows);
                    self.last = id;
                    id
                }

                #[query]
                fn orders(&self) -> Orders {
                    (1..=self.last).map(|id| (id, None)).collect()
                }
            }

            impl Desk for StateGroup {
                fn place(&self, id: u64, _: Option<&str>) -> Reply<u64> {
                    let desk = self.clone();
                    async move { desk.place(id).await }.boxed()
                }

                fn orders(&self) -> Reply<Orders> {
                    let desk = self.clone();
                    async move { desk.orders().await }.boxed()
                }

                fn readers(&self) -> Vec<Program> {
                    Vec::new()
                }
            }

            pub(super) const PROGRAM: Program =
                |network| Arc::new(StateGroup::from(desk(network).upgrade_after(Duration::ZERO).join()));
        }
    };
}

version!(old, "pauses 1", {});
version!(new, "pauses 2", { closed_at: Option<u64> });

impl Deployment {
    /// Places an order, and waits until each member has applied it.
    async fn place_everywhere(&self) {
        self.place(0).await;
        for at in 0..3 {
            self.memos(at).await;
        }
    }
}

#[test]
#[ignore = "long"]
fn commands_during_switch_do_not_wait() {
    with_deployment(15, true, [old::PROGRAM; 3], async |deployment| {
        let world = &deployment.world;
        deployment.upgrade(0, Upgrade::Hold).await.unwrap();
        deployment.deploy(new::PROGRAM).await;
        let leader = deployment.leading_host().await;
        let slow = Conditions {
            latency: COUNT_TIME,
            ..Conditions::default()
        };
        let follower = &deployment.hosts[(leader + 1) % 3];
        world.set_link(follower, &deployment.hosts[leader], Some(slow));

        // The restarts have decoded states of their own.
        take_addresses();
        deployment.place_everywhere().await;
        let before = take_addresses();

        let is_switched = AtomicBool::new(false);
        let switch = async {
            deployment.upgrade(leader, Upgrade::Release).await.unwrap();
            let has_number = async || deployment.schema(leader).await.number == 1;
            deployment.until_async("switched", has_number).await;
            is_switched.store(true, Relaxed);
        };
        let load = async {
            while !is_switched.load(Relaxed) {
                let began = world.elapsed();
                deployment.place(leader).await;
                let waited = world.elapsed() - began;
                assert!(waited < COUNT_TIME / 2, "{waited:?}");
                world.sleep(COUNT_TIME / 20).await;
            }
        };
        futures::join!(Box::pin(switch), Box::pin(load));

        deployment.place_everywhere().await;
        let after = take_addresses();
        assert!(after.is_subset(&before), "{before:?}, then {after:?}");
    });
}
