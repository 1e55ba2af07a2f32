//! The customers of the shop, and the record of their acknowledged writes.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    time::Duration,
};

use futures::future::join_all;
use mosaik_tests::Wait;
use tokio::sync::Notify;

use super::{books::Book, shop::ShopClient};

/// The result of each acknowledged write, by its book and its number.
pub(super) type Receipts = BTreeMap<Book, BTreeMap<u64, u64>>;

const WAIT: Wait = Wait::secs(60).every_millis(20);

/// Writes in rounds, each with one write to every book in use.
#[derive(Default)]
pub(super) struct Load {
    receipts: RefCell<Receipts>,
    /// The number of the next write to each book in use.
    next: RefCell<BTreeMap<Book, u64>>,
    rounds: Cell<u64>,
    may_fail: Cell<bool>,
    hurry: Notify,
}

impl Load {
    pub(super) async fn run(&self, shop: ShopClient, pause: Duration) {
        loop {
            let writes = self.next.borrow().clone();
            for number in self.next.borrow_mut().values_mut() {
                *number += 1;
            }
            let writing = writes
                .into_iter()
                .map(|(book, number)| self.write(&shop, book, number));
            join_all(writing).await;
            self.rounds.set(self.rounds.get() + 1);
            tokio::select! {
                biased;
                () = self.hurry.notified() => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    pub(super) async fn write(&self, shop: &ShopClient, book: Book, number: u64) {
        let answer = shop.write(book, number).await;
        match answer.unwrap_or_else(|error| Err(error.to_string())) {
            Ok(result) => {
                let mut receipts = self.receipts.borrow_mut();
                receipts.entry(book).or_default().insert(number, result);
            }
            Err(error) => assert!(
                self.may_fail.get(),
                "write {number} to {book:?} has failed: {error}"
            ),
        }
    }

    /// Starts the next round now, so that even a light load has calls in flight at a critical moment.
    pub(super) fn hurry(&self) {
        self.hurry.notify_one();
    }

    /// Waits until the calls in flight have ended.
    pub(super) async fn finish_round(&self) {
        let rounds = self.rounds.get();
        self.hurry();
        WAIT.until(|| self.rounds.get() > rounds).await;
    }

    pub(super) fn begin_outage(&self) {
        self.may_fail.set(true);
    }

    pub(super) async fn end_outage(&self) {
        self.finish_round().await;
        self.may_fail.set(false);
    }

    /// Waits for the book's first acknowledged write.
    pub(super) async fn add(&self, book: Book) {
        self.next.borrow_mut().insert(book, 0);
        self.hurry();
        WAIT.until(|| self.last_result(book).is_some()).await;
    }

    pub(super) async fn abandon(&self, book: Book) {
        self.next.borrow_mut().remove(&book);
        self.finish_round().await;
        self.receipts.borrow_mut().remove(&book);
    }

    pub(super) async fn await_result(&self, book: Book, result: u64) {
        WAIT.until(|| self.last_result(book) == Some(result)).await;
    }

    pub(super) fn receipts(&self) -> Receipts {
        self.receipts.borrow().clone()
    }

    pub(super) fn last_result(&self, book: Book) -> Option<u64> {
        let receipts = self.receipts.borrow();
        receipts.get(&book)?.values().next_back().copied()
    }
}
