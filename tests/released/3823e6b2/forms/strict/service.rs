//! Service declarations under strict lints.

use mosaik::services::{CallRefusal, Caller};

/// A venue.
#[derive(Debug)]
pub struct Venue(pub u64);

#[mosaik::service(name = "venue", timeout = "2s", max_concurrent = 100_000)]
impl Venue {
    /// The price of `size` units.
    #[call(idempotent, hedge = "20ms")]
    #[must_use]
    pub fn quote(&self, size: u64) -> u64 {
        self.0 * size
    }

    #[call(refusable, handler_timeout = "1s")]
    fn share(&self, parts: u64) -> Result<u64, CallRefusal> {
        let share = self.0.checked_div(parts);
        share.ok_or_else(|| CallRefusal::new("no parts"))
    }

    #[call]
    async fn wait(&self, caller: &Caller, _reason: String) {
        caller.cancelled().await;
    }
}

/// An interface.
#[mosaik::service]
pub trait Risk {
    /// Whether an order is allowed.
    #[call]
    async fn allows(&self, cents: u64) -> bool;
}

mod private {
    //! A module that is not public.

    #[derive(Debug)]
    pub(crate) struct Clock(u64);

    #[mosaik::service]
    impl Clock {
        #[call]
        pub(crate) fn now(&self) -> u64 {
            self.0
        }
    }
}
