//! Requests that a group must not drop: those with a reused idempotency key, and those with a message that is too large.

use std::{assert_matches, time::Duration};

use mosaik::{
    Ctx, GroupError, Outcome,
    outbox::{Inbox, KeyedOutbox, Outbox, Seen},
    testing::{Lab, Now},
    topics::MAX_DATUM,
};

use super::{DAY, fails};

#[mosaik::group(name = "lab till with keys")]
#[derive(Default)]
struct Till {
    cents: u64,
    #[remember("1h")]
    requests: Seen<u64, u64>,
}

#[mosaik::group]
impl Till {
    #[command(once = requests[id])]
    fn deposit(&mut self, id: u64, cents: u64) -> u64 {
        self.cents += cents;
        self.cents
    }

    #[command(once = requests[id])]
    fn withdraw(&mut self, id: u64, cents: u64) -> u64 {
        self.cents -= cents;
        self.cents
    }
}

#[test]
fn key_with_another_request_is_refused() {
    let lab = Lab::new();
    let till = lab.group::<Till>();
    // All these keys have one time.
    let deposits = || (1..=5).map(|id| (id, 10 * id));
    let sums = till.deposit_many(deposits()).now().unwrap();
    for _ in 0..2 {
        assert_eq!(till.deposit_many(deposits()).now().unwrap(), sums);
        for (id, cents) in deposits().rev() {
            assert_eq!(
                till.deposit(id, cents).now().unwrap(),
                sums[id as usize - 1]
            );
            let refused = [
                till.deposit(id, 10 + cents).now(),
                till.withdraw(id, cents).now(),
            ];
            for error in refused.map(Result::unwrap_err) {
                assert_matches!(error, GroupError::KeyReused { command: 0 });
                assert_eq!(error.outcome(), Outcome::MayHaveRun);
                assert!(error.to_string().contains("has already run"), "{error}");
            }
        }
        lab.restart().unwrap();
    }
    assert_eq!(lab.state(&till).cents, 150);
    lab.verify().unwrap();
}

#[test]
fn batch_with_a_reused_key_is_undone() {
    let lab = Lab::new();
    let till = lab.group::<Till>();
    till.deposit(1, 10).now().unwrap();
    for batch in [[(2, 20), (1, 11)], [(2, 20), (2, 21)]] {
        let refused = till.deposit_many(batch).now();
        assert_matches!(refused, Err(GroupError::KeyReused { command: 1 }));
    }
    assert_eq!(till.deposit(2, 22).now().unwrap(), 32);
    assert_eq!(
        till.deposit_many([(1, 10), (2, 22)]).now().unwrap(),
        [10, 32]
    );
    lab.verify().unwrap();
}

#[test]
fn expired_key_takes_another_request() {
    let lab = Lab::new();
    let till = lab.group::<Till>();
    // One command removes fewer expired keys than these, so the last key is in the table twice for a while.
    till.deposit_many((1..=200).map(|id| (id, 1)))
        .now()
        .unwrap();
    lab.advance(DAY).unwrap();
    assert_eq!(till.deposit(200, 5).now().unwrap(), 205);
    for _ in 0..4 {
        assert_matches!(
            till.deposit(200, 1).now(),
            Err(GroupError::KeyReused { .. })
        );
        assert_eq!(till.deposit(200, 5).now().unwrap(), 205);
    }
    assert_eq!(lab.state(&till).requests.len(), 1);
    lab.verify().unwrap();
}

#[mosaik::stream(name = "lab blocks", retain = "1h", join = tag("lab storage"))]
#[derive(Debug, PartialEq)]
struct Block(String);

#[mosaik::group(name = "lab chain")]
#[derive(Default)]
struct Chain {
    height: u64,
    #[outbox(topic)]
    blocks: Outbox<Block>,
    #[outbox(to = Archive::file)]
    copies: KeyedOutbox<u32, String>,
}

#[mosaik::group]
impl Chain {
    #[command]
    fn publish(&mut self, ctx: &Ctx, size: usize) {
        self.height += 1;
        self.blocks.send(ctx, Block("x".repeat(size)));
    }

    #[command]
    fn copy(&mut self, ctx: &Ctx, size: usize) {
        self.height += 1;
        self.copies.send_to(ctx, 1, "x".repeat(size));
    }

    /// Whether the topic and the archive take a message of this size.
    #[command]
    fn ask(&mut self, ctx: &Ctx, size: usize) -> [bool; 2] {
        let text = "x".repeat(size);
        let is_copied = self.copies.can_send(ctx, &text);
        [self.blocks.can_send(ctx, &Block(text)), is_copied]
    }

    #[command]
    fn publish_later(&mut self, ctx: &Ctx) {
        Self::timers(ctx).seal().after(Duration::from_secs(1));
    }

    #[timer]
    fn seal(&mut self, ctx: &Ctx) {
        self.publish(ctx, MAX_DATUM);
    }
}

#[mosaik::group(name = "lab archive", per = u32)]
#[derive(Default)]
struct Archive {
    bytes: usize,
    #[inbox]
    inbox: Inbox,
}

#[mosaik::group]
impl Archive {
    #[command(inbox)]
    fn file(&mut self, text: String) {
        self.bytes += text.len();
    }
}

#[test]
fn command_with_an_undeliverable_message_does_not_run() {
    // A text's length takes four bytes.
    const LARGEST_BLOCK: usize = MAX_DATUM - 4;
    const LARGEST_COPY: usize = (16 << 20) - (68 << 10) - 4;
    let lab = Lab::new();
    let chain = lab.group::<Chain>();
    let archive = lab.key::<Archive>(1);
    for (size, takes) in [
        (LARGEST_BLOCK, [true, true]),
        (LARGEST_BLOCK + 1, [false, true]),
        (LARGEST_COPY + 1, [false, false]),
    ] {
        assert_eq!(chain.ask(size).now().unwrap(), takes, "{size}");
    }
    let refused = [
        chain.publish(LARGEST_BLOCK + 1).now(),
        chain.copy(LARGEST_COPY + 1).now(),
    ];
    for error in refused.map(Result::unwrap_err) {
        assert_eq!(error.outcome(), Outcome::DidNotRun);
        assert!(error.to_string().contains("could never deliver"), "{error}");
    }
    assert_eq!(lab.state(&chain).height, 0);

    chain.publish(LARGEST_BLOCK).now().unwrap();
    chain.copy(LARGEST_COPY).now().unwrap();
    assert_eq!(lab.deliver(), Ok(2));
    assert_eq!(lab.published::<Block>().len(), 1);
    assert_eq!(lab.state(&archive).bytes, LARGEST_COPY);
}

#[test]
fn timer_with_an_undeliverable_message_fails() {
    let lab = Lab::new();
    let chain = lab.group::<Chain>();
    chain.publish_later().now().unwrap();
    fails(lab.advance(DAY), "could never deliver");
    assert_eq!(lab.state(&chain).height, 0);
}
