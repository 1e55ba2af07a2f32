//! Versions of a bank that sends money to the next bank, behind one interface.

use std::sync::Arc;

use futures::{FutureExt as _, future::BoxFuture};
use mosaik::{
    Builder, Ctx, GroupError,
    outbox::{Destination, Inbox, Outbox, Seen},
};
use mosaik_tests::Trade;
use serde::{Deserialize, Serialize};

use super::site::{Hosted, Program, SIMULATION, require};

/// The receiver of this amount panics in version 1.
pub(super) const POISON: u64 = 1_000_000;
/// The `limit` of the outbox.
pub(super) const LIMIT: u64 = 300;

pub(super) type Handle = Arc<dyn Teller>;
pub(super) type Branch = Hosted<Handle>;
type Reply<T> = BoxFuture<'static, Result<T, GroupError>>;

pub(super) const V0: Program<Handle> = |seat| Arc::new(v0::BankGroup::from(seat.join()));
pub(super) const V1: Program<Handle> = |seat| Arc::new(v1::BankGroup::from(seat.join()));
pub(super) const V2: Program<Handle> = |seat| Arc::new(v2::BankGroup::from(seat.join()));
pub(super) const V3: Program<Handle> = |seat| Arc::new(v3::BankGroup::from(seat.join()));

/// The receiver of a bank. There is a ring of two banks, and a ring of three.
pub(super) fn next(bank: &str) -> &'static str {
    match bank {
        "a" => "b",
        "b" => "a",
        "x" => "y",
        "y" => "z",
        _ => "x",
    }
}

pub(super) fn routed(builder: Builder) -> Builder {
    builder
        .resource(Destination::<v1::Bank>::new(|from, to| {
            to.named(next(from))
        }))
        .resource(Destination::<v2::Bank>::new(|from, to| {
            to.named(next(from))
        }))
}

/// Each payment has an amount of its own, so the amounts identify the messages.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Books {
    pub(super) balance: i64,
    pub(super) sent: Vec<u64>,
    pub(super) received: Vec<u64>,
    last_sent: Trade,
}

impl Books {
    fn debit(&mut self, cents: u64) {
        self.balance -= cents as i64;
        self.sent.push(cents);
        self.last_sent = Trade::new(cents);
    }

    fn credit(&mut self, cents: u64) {
        self.balance += cents as i64;
        self.received.push(cents);
    }
}

/// A member of any version.
pub(super) trait Teller: Send + Sync {
    /// Sends each amount, which is then passed on `hops` times. Returns the results of `send`.
    fn pay(&self, amounts: Vec<u64>, hops: u8) -> Reply<Vec<bool>>;
    /// Pays with the amount as the key. Returns the number of orders that have run.
    fn order(&self, cents: u64, hops: u8) -> Reply<u64>;
    /// The books and the backlog of the local replica.
    fn look(&self) -> Option<(Books, usize)>;
}

macro_rules! teller {
    ($backlog:expr) => {
        impl Teller for BankGroup {
            fn pay(&self, amounts: Vec<u64>, hops: u8) -> Reply<Vec<bool>> {
                let bank = self.clone();
                let calls = Vec::from_iter(amounts.into_iter().map(|it| (it, hops)));
                async move { bank.pay_many(calls).await }.boxed()
            }

            fn order(&self, cents: u64, hops: u8) -> Reply<u64> {
                let bank = self.clone();
                async move { bank.order(cents, hops).await }.boxed()
            }

            fn look(&self) -> Option<(Books, usize)> {
                mosaik::Group::local(self, |it| (it.books.clone(), $backlog(it)))
            }
        }
    };
}

/// Declares the commands of a version with the fields.
macro_rules! commands {
    ($outbox:ident, $is_correct:literal, $($more:tt)*) => {
        #[mosaik::group]
        impl Bank {
            #[command]
            pub(crate) fn pay(&mut self, ctx: &Ctx, cents: u64, hops: u8) -> bool {
                let is_sent = self.$outbox.send(ctx, Transfer::Money(cents, hops));
                assert_eq!(is_sent, self.$outbox.is_open(ctx));
                if is_sent {
                    self.books.debit(cents);
                }
                is_sent
            }

            #[command(once = answers[cents])]
            pub(crate) fn order(&mut self, ctx: &Ctx, cents: u64, hops: u8) -> u64 {
                if self.$outbox.is_open(ctx) {
                    self.pay(ctx, cents, hops);
                }
                self.orders += 1;
                self.orders.into()
            }

            #[command(inbox)]
            pub(crate) fn credit(&mut self, ctx: &Ctx, transfer: Transfer) {
                let (cents, hops) = transfer.parts();
                self.books.credit(cents);
                assert!($is_correct || cents != POISON, "too much money");
                if hops > 0 {
                    self.pay(ctx, cents, hops - 1);
                }
            }

            #[command]
            pub(crate) fn misuse(&mut self, ctx: &Ctx, misuse: Misuse) {
                self.pay(ctx, 99, 0);
                match misuse {
                    Misuse::Undeclared => _ = Outbox::default().send(ctx, 0),
                    Misuse::ReplaceOutbox => self.$outbox = Outbox::default(),
                    Misuse::ReplaceInbox => self.inbox = Inbox::default(),
                    Misuse::ReplaceTable => self.answers = Seen::default(),
                    Misuse::ReplaceState => *self = Self::default(),
                }
            }

            #[query]
            pub(crate) fn books(&self) -> Books {
                self.books.clone()
            }

            $($more)*
        }

        teller!(|bank: &Bank| bank.$outbox.len());
    };
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Misuse {
    Undeclared,
    ReplaceOutbox,
    ReplaceInbox,
    ReplaceTable,
    ReplaceState,
}

/// Has none of the fields.
pub(super) mod v0 {
    use super::*;

    #[mosaik::group(name = "branch 0")]
    #[derive(Debug, Default)]
    pub(crate) struct Bank {
        books: Books,
        orders: u32,
    }

    #[mosaik::group]
    impl Bank {
        #[command]
        pub(crate) fn pay(&mut self, _cents: u64, _hops: u8) -> bool {
            false
        }

        #[query]
        pub(crate) fn books(&self) -> Books {
            self.books.clone()
        }

        #[command]
        pub(crate) fn order(&mut self, _cents: u64, _hops: u8) -> u64 {
            self.orders += 1;
            self.orders.into()
        }
    }

    teller!(|_| 0);
}

pub(super) mod v1 {
    use super::*;

    #[derive(Clone, Debug, Serialize, Deserialize)]
    pub(crate) enum Transfer {
        Money(u64, u8),
    }

    impl Transfer {
        pub(super) fn parts(&self) -> (u64, u8) {
            let Self::Money(cents, hops) = *self;
            (cents, hops)
        }
    }

    #[mosaik::group(name = "branch 1")]
    #[derive(Debug, Default)]
    pub(crate) struct Bank {
        pub(crate) books: Books,
        #[outbox(to = Bank::credit, limit = 300)]
        pub(crate) transfers: Outbox<Transfer>,
        #[inbox]
        pub(super) inbox: Inbox,
        #[remember("72h")]
        pub(crate) answers: Seen<u64, u64>,
        pub(super) orders: u32,
    }

    commands!(transfers, false,);
}

/// Corrects the panic, adds a variant, renames the outbox and shortens the window.
pub(super) mod v2 {
    use super::*;

    #[derive(Clone, Debug, Serialize, Deserialize)]
    pub(crate) enum Transfer {
        Gift(u64),
        Money(u64, u8),
    }

    impl Transfer {
        fn parts(&self) -> (u64, u8) {
            match *self {
                Self::Gift(cents) => (cents, 0),
                Self::Money(cents, hops) => (cents, hops),
            }
        }
    }

    #[mosaik::group(name = "branch 2")]
    #[derive(Debug, Default)]
    pub(crate) struct Bank {
        books: Books,
        #[outbox(to = Bank::credit, limit = 300)]
        #[serde(alias = "transfers")]
        wires: Outbox<Transfer>,
        #[inbox]
        inbox: Inbox,
        #[remember("10s", limit = 3)]
        answers: Seen<u64, u64>,
        orders: u32,
    }

    commands!(
        wires,
        true,
        #[command]
        pub(crate) fn give(&mut self, ctx: &Ctx, cents: u64) {
            self.wires.send(ctx, Transfer::Gift(cents));
            self.books.debit(cents);
        }
    );
}

/// Converts version 1 with `From`. The last amount that was sent chooses a field that `From` forgets.
pub(super) mod v3 {
    use super::{v1::Transfer, *};

    pub(crate) const FORGETS_OUTBOX: u64 = 101;
    pub(crate) const FORGETS_INBOX: u64 = 102;
    pub(crate) const FORGETS_TABLE: u64 = 103;

    #[mosaik::group(name = "branch 1", previous = v1::Bank)]
    #[derive(Debug, Default)]
    pub(crate) struct Bank {
        books: Books,
        #[outbox(to = v1::Bank::credit)]
        transfers: Outbox<Transfer>,
        #[inbox]
        inbox: Inbox,
        #[remember("72h")]
        answers: Seen<u64, u64>,
        orders: u16,
    }

    impl From<v1::Bank> for Bank {
        fn from(mut old: v1::Bank) -> Self {
            match old.books.sent.last() {
                Some(&FORGETS_OUTBOX) => old.transfers = Outbox::default(),
                Some(&FORGETS_INBOX) => old.inbox = Inbox::default(),
                Some(&FORGETS_TABLE) => old.answers = Seen::default(),
                _ => {}
            }
            Self {
                books: old.books,
                transfers: old.transfers.map(|it| it),
                inbox: old.inbox,
                answers: old.answers.map(|it| it, |it| it),
                orders: old.orders as u16,
            }
        }
    }

    commands!(transfers, true,);
}

impl Branch {
    pub(super) async fn pay(&self, amounts: impl IntoIterator<Item = u64>) {
        let bank = self.handle().await;
        let results = bank.pay(Vec::from_iter(amounts), 0).await.unwrap();
        assert!(!results.contains(&false));
    }

    pub(super) async fn order(&self, cents: u64) -> Result<u64, GroupError> {
        self.handle().await.order(cents, 0).await
    }

    /// Waits until each running replica has received exactly these amounts.
    pub(super) async fn until_received(&self, amounts: impl IntoIterator<Item = u64>) {
        let amounts = Vec::from_iter(amounts);
        self.until_all(&format!("{amounts:?}"), |books, _| {
            books.received == amounts
        })
        .await;
    }

    pub(super) async fn until_backlog(&self, count: usize) {
        self.until_all(&format!("a backlog of {count}"), |_, backlog| {
            backlog == count
        })
        .await;
    }

    pub(super) async fn until_all(&self, what: &str, holds: impl Fn(&Books, usize) -> bool) {
        self.until_ok(what, || {
            let all = Vec::from_iter(self.running().iter().map(|it| it.handle.look()));
            let holds = all
                .iter()
                .all(|it| it.as_ref().is_some_and(|it| holds(&it.0, it.1)));
            require(holds && !all.is_empty(), all)
        })
        .await;
    }
}

/// Runs a scenario with the durable banks `a` and `b`, which have these numbers of members.
pub(super) fn pair(
    members: [usize; 2],
    programs: [Program<Handle>; 2],
    scenario: impl AsyncFnOnce(&Branch, &Branch),
) {
    SIMULATION.run_and_compare(async |world| {
        let a = Hosted::found(world, "a", members[0], programs[0], durable).await;
        let b = Hosted::found(world, "b", members[1], programs[1], durable).await;
        scenario(&a, &b).await;
        [a, b]
    });
}

pub(super) fn durable(builder: Builder) -> Builder {
    routed(builder).data_dir("data")
}
