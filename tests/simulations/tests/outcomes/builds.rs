//! The builds of a group that pays invoices through an effect.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::future::BoxFuture;
use mosaik::{
    Ctx, GroupError, Network, PeerId, Version,
    outbox::{EffectKey, Outbox},
};

thread_local! {
    /// Makes the builds `moody` and `fickle` diverge. A simulation runs on one thread.
    pub(super) static IS_MOODY: Cell<bool> = const { Cell::new(false) };
}

/// The keys under which each invoice was paid.
#[derive(Clone, Default)]
pub(super) struct Bank(pub(super) Arc<Mutex<BTreeMap<u64, BTreeSet<EffectKey>>>>);

async fn pay(key: EffectKey, invoice: u64, bank: &Bank) -> anyhow::Result<()> {
    let mut payments = bank.0.lock().unwrap();
    payments.entry(invoice).or_default().insert(key);
    Ok(())
}

/// The result of each applied invoice, and the number of invoices that are not paid yet.
pub(super) type Books = (BTreeMap<u64, u64>, usize);
pub(super) type Build = fn(&Network) -> Arc<dyn Member>;

pub(super) trait Member: Send + Sync {
    /// Returns the sum of all instalments so far.
    fn settle(&self, invoice: u64, parts: u64) -> BoxFuture<'_, Result<u64, GroupError>>;
    /// Lets a timer settle an invoice in no parts.
    fn settle_later(&self, invoice: u64) -> BoxFuture<'_, Result<(), GroupError>>;
    fn hand_over(&self, to: PeerId) -> BoxFuture<'_, ()>;
    /// Reads the books through a member, an observer and a client of this build, on one of these nodes each.
    fn read_on<'a>(&self, nodes: &'a [Network]) -> BoxFuture<'a, Result<[Books; 3], GroupError>>;
    fn books(&self) -> Books;
    fn revision(&self) -> u64;
    fn version(&self) -> Version;
    fn is_loaded(&self) -> bool;
    fn is_online(&self) -> bool;
    fn is_leader(&self) -> bool;
}

/// `$instalment` computes the amount, and `$is_paid` says whether an invoice goes to the bank.
macro_rules! build {
    ($name:ident, $instalment:expr, $is_paid:expr $(, $($options:tt)*)?) => {
        pub(super) mod $name {
            use super::*;

            #[mosaik::group(name = "invoices", founders = 3, upgrade_after = "2s" $(, $($options)*)?)]
            #[derive(Default)]
            struct Invoices {
                #[outbox(run = pay, then = Self::paid)]
                due: Outbox<u64>,
                results: BTreeMap<u64, u64>,
                sum: u64,
                revision: u64,
            }

            #[mosaik::group]
            impl Invoices {
                #[command]
                fn settle(&mut self, ctx: &Ctx, invoice: u64, parts: u64) -> u64 {
                    const INSTALMENT: fn(u64, u64) -> u64 = $instalment;
                    const IS_PAID: fn(u64) -> bool = $is_paid;
                    if IS_PAID(invoice) {
                        self.due.send(ctx, invoice);
                    }
                    self.revision = ctx.revision().into();
                    self.sum += INSTALMENT(parts, self.revision);
                    self.results.insert(invoice, self.sum);
                    self.sum
                }

                #[command]
                fn settle_later(&mut self, ctx: &Ctx, invoice: u64) {
                    Self::timers(ctx).late(invoice).after(Duration::from_millis(1));
                }

                #[timer]
                fn late(&mut self, ctx: &Ctx, invoice: u64) {
                    self.settle(ctx, invoice, 0);
                }

                fn paid(&mut self, _invoice: u64, _output: ()) {}

                #[query]
                fn view(&self) -> (Books, u64) {
                    ((self.results.clone(), self.due.len()), self.revision)
                }
            }

            impl Member for InvoicesGroup {
                fn settle(&self, invoice: u64, parts: u64) -> BoxFuture<'_, Result<u64, GroupError>> {
                    Box::pin(async move { Self::settle(self, invoice, parts).await })
                }

                fn settle_later(&self, invoice: u64) -> BoxFuture<'_, Result<(), GroupError>> {
                    Box::pin(async move { Self::settle_later(self, invoice).await })
                }

                fn hand_over(&self, to: PeerId) -> BoxFuture<'_, ()> {
                    Box::pin(async move { self.transfer_leadership(to).await.unwrap() })
                }

                fn read_on<'a>(&self, nodes: &'a [Network]) -> BoxFuture<'a, Result<[Books; 3], GroupError>> {
                    Box::pin(async move {
                        Ok([
                            Invoices::join(&nodes[0]).view().await?.0,
                            Invoices::observe(&nodes[1]).view().await?.0,
                            Invoices::connect(&nodes[2]).view().await?.0,
                        ])
                    })
                }

                fn books(&self) -> Books {
                    self.local().view().0
                }

                fn revision(&self) -> u64 {
                    self.local().view().1
                }

                fn version(&self) -> Version {
                    (**self).version()
                }

                fn is_loaded(&self) -> bool {
                    (**self).is_loaded()
                }

                fn is_online(&self) -> bool {
                    (**self).is_online()
                }

                fn is_leader(&self) -> bool {
                    (**self).is_leader()
                }
            }

            pub(crate) fn join(network: &Network) -> Arc<dyn Member> {
                Arc::new(Invoices::join(network))
            }
        }
    };
}

// Panics for an invoice in no parts.
build!(buggy, |parts, _| 100 / parts, |_| true);
// Another build, which behaves exactly like `buggy`.
build!(rebuilt, |parts, _| 100 / parts, |_| true);
build!(fixed, |parts, _| 100 / parts.max(1), |_| true);
// Has the fix, unless the member applies the call while `IS_MOODY` is set. Its results then differ too.
build!(
    moody,
    |parts, _| match IS_MOODY.get() {
        true => 200 / parts,
        false => 100 / parts.max(1),
    },
    |_| true
);
// Loses the fix while `IS_MOODY` is set, and no earlier result shows that.
build!(
    fickle,
    |parts, _| match IS_MOODY.get() {
        true => 100 / parts,
        false => 100 / parts.max(1),
    },
    |_| true
);
// An unmarked change, which shows in no result: the first invoice is not paid.
build!(changed, |parts, _| 100 / parts, |invoice| invoice != 0);
// An unmarked change of each result.
build!(dearer, |parts, _| 200 / parts, |_| true);
build!(
    revised,
    |parts, revision| 100 * revision / parts.max(1),
    |_| true,
    revision = 1..=2
);
