//! A new type lacks an outbox of its `previous` type.

use std::sync::Arc;

use mosaik::{Ctx, outbox::Outbox};

use super::{
    banks::{
        V1, durable,
        v1::{Bank, Transfer},
    },
    site::{Hosted, Program, SIMULATION, check_words, require},
};

#[mosaik::group(name = "takings")]
#[derive(Default)]
struct Till {
    #[outbox(to = Bank::credit)]
    unused: Outbox<Transfer>,
    #[outbox(to = Bank::credit)]
    takings: Outbox<Transfer>,
}

#[mosaik::group]
impl Till {
    #[command]
    fn take(&mut self, ctx: &Ctx, cents: u64) {
        self.takings.send(ctx, Transfer::Money(cents, 0));
    }
}

#[mosaik::group(name = "takings", previous = Till)]
#[derive(Default)]
struct Bare {
    cents: u64,
}

#[mosaik::group]
impl Bare {
    #[command]
    fn take(&mut self, cents: u64) {
        self.cents += cents;
    }
}

impl From<Till> for Bare {
    fn from(_: Till) -> Self {
        Self::default()
    }
}

/// Its new `takings` looks like the old `unused`.
#[mosaik::group(name = "takings 2", previous = Till)]
#[derive(Default)]
struct Forgetful {
    #[outbox(to = Bank::credit)]
    takings: Outbox<Transfer>,
}

#[mosaik::group]
impl Forgetful {
    #[command]
    fn take(&mut self, ctx: &Ctx, cents: u64) {
        self.takings.send(ctx, Transfer::Money(cents, 0));
    }
}

impl From<Till> for Forgetful {
    fn from(_: Till) -> Self {
        Self::default()
    }
}

/// Keeps a member of any type running.
type Member = Arc<dyn Send + Sync>;

/// Deploys a program over a queued message, lets the message arrive, and checks the switch.
fn check(program: Program<Member>, refusal: Option<&str>) {
    SIMULATION.run_and_compare(async |world| {
        let old: Program<Member> = |seat| Arc::new(seat.join::<Till>());
        let a = Hosted::found(world, "a", 1, old, durable).await;
        TillGroup::from(a.leader().await.seat.join())
            .take(7)
            .await
            .unwrap();
        a.deploy(program).await;
        check_words(
            a.switch().await.unwrap_err(),
            "1 message(s) of the outbox `takings`",
        );
        let b = Hosted::found(world, "b", 1, V1, durable).await;
        b.until_received([7]).await;
        let seat = a.leader().await.seat;
        a.until_ok("a drained outbox", || {
            let all = seat.status().outboxes;
            require(all.iter().any(|it| it.sent == 1 && it.backlog == 0), all)
        })
        .await;
        match refusal {
            Some(words) => check_words(a.switch().await.unwrap_err(), words),
            None => assert_eq!(a.switch().await, Ok(1)),
        }
        (a, b)
    });
}

#[test]
fn outbox_that_the_new_type_lacks_drains_first() {
    check(|seat| Arc::new(seat.join::<Bare>()), None);
}

#[test]
fn unused_outbox_hides_no_dropped_position() {
    check(
        |seat| Arc::new(seat.join::<Forgetful>()),
        Some("the position of the outbox `takings`"),
    );
}
