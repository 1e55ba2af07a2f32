//! Three versions of a group with timers and a leader task. The state records each broken guarantee.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, SystemTime},
};

use futures::future::BoxFuture;
use mosaik::{
    Ctx, GroupError, Network,
    groups::{Lead, Timer},
};
use serde::{Deserialize, Serialize};

/// The timer of each lot whose number is a multiple of this panics.
const PANICKING: u64 = 29;

/// The state that all versions have.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Book {
    /// The due time of each lot whose timer must still fire.
    pub(super) open: BTreeMap<u64, SystemTime>,
    pub(super) closed: u64,
    /// The group's time at the first and at the last change of a lot.
    pub(super) span: Option<(SystemTime, SystemTime)>,
    pub(super) periods: u64,
    /// The number of steps that leader tasks have made.
    pub(super) steps: u64,
    token: u64,
    pub(super) timer_faults: Vec<String>,
    pub(super) lead_faults: Vec<String>,
}

impl Book {
    /// Sets, moves or cancels the timer of a lot.
    fn change(&mut self, ctx: &Ctx, timer: &Timer<'_>, lot: u64, delay: Option<Duration>) {
        self.note_time(ctx);
        let is_kept = !lot.is_multiple_of(PANICKING);
        if is_kept && timer.due() != self.open.remove(&lot) {
            self.timer_faults.push(format!("{lot} has another timer"));
        }
        match delay {
            // Until the switch, a version with timers must behave like the one without.
            Some(_) if !ctx.has_timer("close") => {}
            Some(delay) if timer.after(delay) && is_kept => {
                self.open.insert(lot, ctx.now() + delay);
            }
            Some(_) => {}
            None => _ = timer.cancel(),
        }
    }

    /// All versions call this, because they must behave alike until the switch.
    fn note_time(&mut self, ctx: &Ctx) {
        self.span.get_or_insert((ctx.now(), ctx.now())).1 = ctx.now();
    }

    fn close(&mut self, ctx: &Ctx, lot: u64) {
        self.closed += 1;
        let fault = match self.open.remove(&lot) {
            None => "was not set, or its panic was not undone",
            Some(due) if due > ctx.now() => "is early",
            Some(due) if self.open.values().any(|other| *other < due) => "is out of order",
            Some(_) => return,
        };
        self.timer_faults.push(format!("{lot} {fault}"));
        assert!(
            !lot.is_multiple_of(PANICKING),
            "this timer panics by design"
        );
    }

    fn step(&mut self, token: u64, step: u64) {
        if step != self.steps || token < self.token {
            let (steps, last) = (self.steps, self.token);
            let fault = format!("step {step} by {token} follows {steps} steps by {last}");
            self.lead_faults.push(fault);
        }
        (self.steps, self.token) = (step + 1, token);
    }
}

/// A member of any version.
pub(super) trait Member: Send + Sync {
    fn set(&self, lot: u64, delay: Option<Duration>) -> BoxFuture<'_, Result<(), GroupError>>;
    fn book(&self) -> BoxFuture<'_, Result<Book, GroupError>>;
}

/// Joins the named group, with the given number of founders.
pub(super) type Join = fn(&Network, &str, usize) -> Arc<dyn Member>;

/// The versions, oldest first.
pub(super) const VERSIONS: [Join; 3] = [plain::join, timed::join, newest::join];

macro_rules! version {
    ($module:ident, $name:tt, { $($fields:tt)* }, { $($methods:tt)* }) => {
        mod $module {
            use super::*;

            #[mosaik::group(name = $name)]
            #[derive(Default)]
            struct Auction {
                book: Book,
                $($fields)*
            }

            #[mosaik::group]
            impl Auction {
                $($methods)*

                #[command]
                fn step(&mut self, token: u64, step: u64) {
                    self.book.step(token, step);
                }

                #[query]
                fn steps(&self) -> u64 {
                    self.book.steps
                }

                /// Reads the state once, so a command of any other turn would repeat a step.
                #[lead]
                async fn walk(lead: Lead<Self>) -> Result<(), GroupError> {
                    for step in lead.steps().await?.. {
                        lead.step(lead.token(), step).await?;
                        tokio::time::sleep(Duration::from_millis(300)).await;
                    }
                    Ok(())
                }
            }

            impl Member for AuctionGroup {
                fn set(&self, lot: u64, delay: Option<Duration>) -> BoxFuture<'_, Result<(), GroupError>> {
                    Box::pin(self.change(lot, delay))
                }

                fn book(&self) -> BoxFuture<'_, Result<Book, GroupError>> {
                    Box::pin(self.read(|state| state.book.clone()))
                }
            }

            pub(super) fn join(network: &Network, name: &str, founders: usize) -> Arc<dyn Member> {
                let builder = Auction::group_builder(network)
                    .named(name)
                    .founders(founders)
                    .evict_after(Duration::from_secs(10))
                    .upgrade_after(Duration::from_secs(1))
                    .command_timeout(Duration::from_secs(3));
                Arc::new(AuctionGroup::from(builder.join()))
            }
        }
    };
    ($module:ident, $name:tt, $fields:tt, every = $every:tt) => {
        version!($module, $name, $fields, {
            #[command]
            fn change(&mut self, ctx: &Ctx, lot: u64, delay: Option<Duration>) {
                self.book.change(ctx, &Self::timers(ctx).close(lot), lot, delay);
            }

            #[timer]
            fn close(&mut self, ctx: &Ctx, lot: u64) {
                self.book.close(ctx, lot);
            }

            #[timer(every = $every)]
            fn count(&mut self) {
                self.book.periods += 1;
            }
        });
    };
}

version!(plain, "plain auction", {}, {
    #[command]
    fn change(&mut self, ctx: &Ctx, _lot: u64, _delay: Option<Duration>) {
        self.book.note_time(ctx);
    }
});
version!(timed, "timed auction", {}, every = "1s");
version!(newest, "newest auction", { memo: Option<String>, }, every = "700ms");
