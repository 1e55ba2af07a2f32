//! A processor that several hosts share.
//!
//! Simulated code takes no time, so a host works first and pays afterwards. Its handshakes and
//! packets add to a debt, the processor pays the debts of all hosts in equal shares, and a host
//! stands still until its debt is paid.

use std::{collections::BTreeMap, time::Duration};

use mosaik_base::{compact::Order as _, rt};
use mosaik_net::transport::{
    KEEP_ALIVE,
    memory::{Fabric, Work},
};

use super::Host;

/// The step in which processor time is handed out.
const SLICE: Duration = Duration::from_millis(10);

/// The speed of a processor, for [`World::share_processor`](super::World::share_processor).
///
/// Only network traffic has a cost. When the hosts cause more work than the processor can do, their
/// timers, responses and keep-alives become late.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Processor {
    /// The number of cores. A fraction stands for a quota. Default: 1.
    pub cores: f64,
    /// The time that each end spends on a new connection. Default: 2 ms.
    pub handshake: Duration,
    /// The time to send or to receive a packet. Messages of the same moment share packets of
    /// 1,200 bytes, and an open connection has a keep-alive each second. Default: 0.1 ms.
    pub packet: Duration,
}

impl Default for Processor {
    fn default() -> Self {
        Self::with_cores(1.0)
    }
}

impl Processor {
    /// Returns a processor with this number of cores and the default costs.
    pub fn with_cores(cores: f64) -> Self {
        Self {
            cores,
            handshake: Duration::from_millis(2),
            packet: Duration::from_micros(100),
        }
    }

    /// Stops and continues `hosts` until the world ends.
    pub(super) fn schedule(
        self,
        fabric: Fabric,
        hosts: &[Host],
    ) -> impl Future<Output = ()> + use<> {
        let open = |host: &Host| {
            (
                host.ip(),
                Account {
                    host: host.clone(),
                    charged: fabric.work(host.ip()),
                    debt: Duration::ZERO,
                    stalled: Duration::ZERO,
                },
            )
        };
        let mut accounts: BTreeMap<_, _> = hosts.iter().map(open).collect();
        // Each end of a connection sends one keep-alive in an interval, and receives one.
        let keep_alives = self
            .packet
            .mul_f64(2.0 * SLICE.div_duration_f64(KEEP_ALIVE));
        async move {
            loop {
                rt::sleep(SLICE).await;
                for host in fabric.open_ends() {
                    if let Some(account) = accounts.get_mut(&host)
                        && account.stalled < KEEP_ALIVE
                    {
                        account.debt += keep_alives;
                    }
                }
                self.run_slice(&fabric, accounts.values_mut().collect());
            }
        }
    }

    fn run_slice(&self, fabric: &Fabric, mut accounts: Vec<&mut Account>) {
        for account in &mut accounts {
            account.charge(self, fabric);
        }
        accounts.retain(|account| account.host.is_runnable());
        // Small debts come first, so that the others get the rest of their shares.
        accounts.order_by_key(|account| account.debt);
        let mut left = SLICE.mul_f64(self.cores);
        for (waiting, account) in (1..=accounts.len()).rev().zip(accounts) {
            let paid = account.debt.min(left.div_f64(waiting as f64));
            left = left.saturating_sub(paid);
            account.pay(paid, fabric);
        }
    }
}

/// The processor time that one host owes.
struct Account {
    host: Host,
    /// The work that has been added to the debt.
    charged: Work,
    debt: Duration,
    /// How long the host has been standing still.
    stalled: Duration,
}

impl Account {
    fn charge(&mut self, costs: &Processor, fabric: &Fabric) {
        let work = fabric.work(self.host.ip());
        if !self.host.is_runnable() {
            // The scenario has taken over, and will resume or restart the host.
            self.debt = Duration::ZERO;
            self.stalled = Duration::ZERO;
            self.charged = work;
        } else if self.stalled.is_zero() {
            // What arrives during a stall is read, and charged, after it.
            self.debt += costs
                .handshake
                .mul_f64((work.handshakes - self.charged.handshakes) as f64);
            self.debt += costs
                .packet
                .mul_f64((work.packets - self.charged.packets) as f64);
            self.charged = work;
        }
    }

    fn pay(&mut self, paid: Duration, fabric: &Fabric) {
        let was_silent = self.is_silent();
        self.debt -= paid;
        self.stalled = if self.debt.is_zero() {
            Duration::ZERO
        } else {
            self.stalled + SLICE
        };
        if self.is_silent() != was_silent {
            fabric.set_paused(self.host.ip(), self.is_silent());
        }
        self.host.machine().set_paused(!self.debt.is_zero());
    }

    /// On average, the next keep-alive is due half an interval after a stall begins.
    fn is_silent(&self) -> bool {
        self.stalled >= KEEP_ALIVE / 2
    }
}
