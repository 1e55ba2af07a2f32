//! Accounts that pay each other and a bank, and refund each payment that fails.

use std::{
    cell::Cell,
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use mosaik::{
    Ctx,
    outbox::{EffectKey, GivenUp, Inbox, KeyedOutbox, Outbox, Try},
};
use serde::{Deserialize, Serialize};

thread_local! {
    /// Whether the `otherwise` of transfers panics. A world runs on one thread.
    pub(super) static BUG: Cell<bool> = const { Cell::new(false) };
}

/// An account panics if it receives this coin.
pub(super) const FORGED: u64 = u64::MAX;

/// Each payment moves one numbered coin.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Books {
    pub(super) spent: Vec<u64>,
    pub(super) received: Vec<u64>,
    pub(super) returned: Vec<(u64, GivenUp)>,
    /// The withdrawals that the bank has cancelled.
    pub(super) refunded: Vec<u64>,
}

#[mosaik::group(name = "coin account", per = u32)]
#[derive(Default)]
pub(super) struct Account {
    pub(super) books: Books,
    #[inbox]
    inbox: Inbox,
    #[outbox(to = Self::credit, otherwise = Self::take_back)]
    transfers: KeyedOutbox<u32, u64>,
    #[outbox(run = pay, then = Self::paid, otherwise = Self::unsure, tries = 3, concurrency = 2)]
    payouts: Outbox<u64>,
    #[outbox(run = cancel, then = Self::settled)]
    inquiries: Outbox<u64>,
}

#[mosaik::group]
impl Account {
    #[command]
    pub(super) fn transfer(&mut self, ctx: &Ctx, to: u32, coin: u64) {
        self.books.spent.push(coin);
        self.transfers.send_to(ctx, to, coin);
    }

    #[command]
    pub(super) fn withdraw(&mut self, ctx: &Ctx, coin: u64) {
        self.books.spent.push(coin);
        self.payouts.send(ctx, coin);
    }

    #[command(inbox)]
    fn credit(&mut self, coin: u64) {
        assert_ne!(coin, FORGED);
        self.books.received.push(coin);
    }

    fn take_back(&mut self, coin: u64, why: GivenUp) {
        assert!(!BUG.get());
        self.books.returned.push((coin, why));
    }

    fn paid(&mut self, coin: u64, (): ()) {
        self.settled(coin, false);
    }

    fn unsure(&mut self, ctx: &Ctx, coin: u64, _why: GivenUp) {
        self.inquiries.send(ctx, coin);
    }

    fn settled(&mut self, coin: u64, is_cancelled: bool) {
        self.books.refunded.extend(is_cancelled.then_some(coin));
    }

    /// The books, once all outboxes are empty.
    #[query]
    pub(super) fn closed_books(&self) -> Option<Books> {
        let backlog = self.transfers.len() + self.payouts.len() + self.inquiries.len();
        (backlog == 0).then(|| self.books.clone())
    }
}

/// Whether the bank has paid each coin. Its first decision on a coin is final.
pub(super) type Bank = Arc<Mutex<BTreeMap<u64, bool>>>;

async fn pay(_: EffectKey, coin: u64, bank: &Bank, this: &Try) -> anyhow::Result<()> {
    let luck = coin % 4;
    anyhow::ensure!(luck != 0, "no such payee");
    anyhow::ensure!(luck != 1 || this.number() > 1, "busy");
    let is_paid = *bank.lock().unwrap().entry(coin).or_insert(true);
    anyhow::ensure!(is_paid, "cancelled");
    anyhow::ensure!(luck != 2, "the answer is lost");
    Ok(())
}

async fn cancel(_: EffectKey, coin: u64, bank: &Bank) -> anyhow::Result<bool> {
    Ok(!*bank.lock().unwrap().entry(coin).or_insert(false))
}
