//! The builds of a group that charges a fee for each sale, and collects it through an effect.
//!
//! Each build is a Rust type of its own, and all have the same group name.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::future::BoxFuture;
use mosaik::{
    Ctx, GroupError, Network, PeerId,
    outbox::{EffectKey, Outbox},
};

pub(super) const GROUP: &str = "till";

thread_local! {
    /// The last value of [`entropy`]. A simulation runs on one thread, and resets this so that its seed repeats it.
    pub(super) static ENTROPY: Cell<u64> = const { Cell::new(0) };
}

/// Stands for a clock or a random number: no two calls return the same value, and no value equals a fee.
fn entropy() -> u64 {
    ENTROPY.set(ENTROPY.get() + 1);
    1000 + ENTROPY.get()
}

/// A sale and its charge.
pub(super) type Payment = (u64, u64);

/// The payments that were made under each key.
#[derive(Clone, Default)]
pub(super) struct Bank(pub(super) Arc<Mutex<BTreeMap<EffectKey, BTreeSet<Payment>>>>);

async fn pay(key: EffectKey, payment: Payment, bank: &Bank) -> anyhow::Result<()> {
    let mut payments = bank.0.lock().unwrap();
    payments.entry(key).or_default().insert(payment);
    Ok(())
}

/// The ways to make a sale. `parts` divides the fee, so 0 makes the build [`BUGGY`] panic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Call {
    /// Stores the fee, which shows in no result and no message.
    Sell,
    /// Stores, collects and returns the fee.
    Bill { parts: u64 },
    /// Sets a timer that does the same.
    BillLater { parts: u64 },
    /// Stores, collects and returns a random number.
    Draw,
    /// Stores the time, which shows in no result and no message.
    Stamp,
}

impl Call {
    pub(super) const BILL: Self = Self::Bill { parts: 1 };
    pub(super) const BAD_BILL: Self = Self::Bill { parts: 0 };
}

/// The charge of each sale, and the number of charges that are not collected yet.
pub(super) type Books = (BTreeMap<u64, u64>, usize);

#[derive(Clone, Copy)]
pub(super) struct Build {
    pub(super) name: &'static str,
    pub(super) fee: u64,
    /// The flag makes the group force a new cluster by itself, ten seconds after it has lost its quorum.
    pub(super) join: fn(&Network, bool) -> Arc<dyn Replica>,
    pub(super) observe: fn(&Network) -> Arc<dyn Replica>,
}

/// The handle of any build.
pub(super) trait Replica: Send + Sync {
    /// Returns the charge, if the command does.
    fn make(&self, sale: u64, call: Call) -> BoxFuture<'_, Result<Option<u64>, GroupError>>;
    fn query_charge(&self, sale: u64) -> BoxFuture<'_, Result<Option<u64>, GroupError>>;
    /// Makes the state too large for a digest in each seal.
    fn enlarge(&self) -> BoxFuture<'_, Result<(), GroupError>>;
    fn hand_over(&self, to: PeerId) -> BoxFuture<'_, ()>;
    fn force_new_cluster(&self) -> BoxFuture<'_, ()>;
    /// Reads the local state, if it is loaded.
    fn local_books(&self) -> Option<Books>;
    /// Each member, and whether it votes.
    fn roster(&self) -> BTreeMap<PeerId, bool>;
    fn serves(&self) -> bool;
    fn leads(&self) -> bool;
}

/// `$least_parts` is the lower bound of the divisor, and `$first_paid` is the first sale whose charge is collected.
macro_rules! build {
    ($build:ident, $name:ident, $fee:literal, $least_parts:literal, $first_paid:literal) => {
        pub(super) const $build: Build = $name::BUILD;

        mod $name {
            use super::*;

            pub(super) const BUILD: Build = Build {
                name: stringify!($name),
                fee: $fee,
                join: |network, recovers| {
                    let mut builder = Till::group_builder(network);
                    if recovers {
                        let limit = Duration::from_secs(10);
                        builder = builder.evict_after(limit).recover_after(limit);
                    }
                    Arc::new(TillGroup::from(builder.join()))
                },
                observe: |network| Arc::new(Till::observe(network)),
            };

            #[mosaik::group(name = "till", voters = 3)]
            #[derive(Default)]
            struct Till {
                #[outbox(run = pay)]
                due: Outbox<Payment>,
                charges: BTreeMap<u64, u64>,
                /// The parts of each bill that waits for its timer.
                postponed: BTreeMap<u64, u64>,
                ballast: Vec<u64>,
            }

            #[mosaik::group]
            impl Till {
                #[command]
                fn sell(&mut self, sale: u64) {
                    self.charges.insert(sale, BUILD.fee);
                }

                #[command]
                fn bill(&mut self, ctx: &Ctx, sale: u64, parts: u64) -> u64 {
                    // A panic leaves this behind, unless the call is undone.
                    self.charges.insert(sale, 0);
                    let charge = BUILD.fee / divisor(parts, $least_parts);
                    self.charges.insert(sale, charge);
                    if ($first_paid..).contains(&sale) {
                        self.due.send(ctx, (sale, charge));
                    }
                    charge
                }

                #[command]
                fn bill_later(&mut self, ctx: &Ctx, sale: u64, parts: u64) {
                    let delay = Duration::from_millis(50);
                    self.postponed.insert(sale, parts);
                    Self::timers(ctx).late(sale).after(delay);
                }

                #[timer]
                fn late(&mut self, ctx: &Ctx, sale: u64) {
                    let parts = self.postponed.remove(&sale).unwrap();
                    self.bill(ctx, sale, parts);
                }

                #[command]
                fn draw(&mut self, ctx: &Ctx, sale: u64) -> u64 {
                    let charge = entropy();
                    self.charges.insert(sale, charge);
                    self.due.send(ctx, (sale, charge));
                    charge
                }

                #[command]
                fn stamp(&mut self, sale: u64) {
                    self.charges.insert(sale, entropy());
                }

                #[command]
                fn add_ballast(&mut self) {
                    self.ballast.extend(0..3000);
                }

                #[query]
                fn charge(&self, sale: u64) -> Option<u64> {
                    self.charges.get(&sale).copied()
                }

                #[query]
                fn books(&self) -> Books {
                    (self.charges.clone(), self.due.len())
                }
            }

            impl Replica for TillGroup {
                fn make(
                    &self,
                    sale: u64,
                    call: Call,
                ) -> BoxFuture<'_, Result<Option<u64>, GroupError>> {
                    Box::pin(async move {
                        match call {
                            Call::Sell => self.sell(sale).await.map(|()| None),
                            Call::Bill { parts } => self.bill(sale, parts).await.map(Some),
                            Call::BillLater { parts } => {
                                self.bill_later(sale, parts).await.map(|()| None)
                            }
                            Call::Draw => self.draw(sale).await.map(Some),
                            Call::Stamp => self.stamp(sale).await.map(|()| None),
                        }
                    })
                }

                fn query_charge(
                    &self,
                    sale: u64,
                ) -> BoxFuture<'_, Result<Option<u64>, GroupError>> {
                    Box::pin(async move { self.charge(sale).await })
                }

                fn enlarge(&self) -> BoxFuture<'_, Result<(), GroupError>> {
                    Box::pin(async move { self.add_ballast().await })
                }

                fn hand_over(&self, to: PeerId) -> BoxFuture<'_, ()> {
                    Box::pin(async move { self.transfer_leadership(to).await.unwrap() })
                }

                fn force_new_cluster(&self) -> BoxFuture<'_, ()> {
                    Box::pin(async move { self.recover().await.unwrap() })
                }

                fn local_books(&self) -> Option<Books> {
                    self.is_loaded().then(|| self.local().books())
                }

                fn roster(&self) -> BTreeMap<PeerId, bool> {
                    let members = self.members().into_iter();
                    members.map(|member| (member.peer, member.voter)).collect()
                }

                fn serves(&self) -> bool {
                    self.is_online()
                }

                fn leads(&self) -> bool {
                    self.is_leader()
                }
            }
        }
    };
}

fn divisor(parts: u64, least: u64) -> u64 {
    parts.max(least)
}

// Panics for a bill in no parts.
build!(BUGGY, buggy, 100, 0, 0);
build!(FIXED, fixed, 100, 1, 0);
// An edit of the fee, without a revision.
build!(DEARER, dearer, 200, 1, 0);
// An edit that only an outbox shows: the first charge is not collected.
build!(WAIVING, waiving, 100, 1, 1);
