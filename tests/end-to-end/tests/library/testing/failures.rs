//! Effects that are given up, and keys that are used for two calls.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use mosaik::{
    Ctx,
    outbox::{Compared, EffectKey, GivenUp, NextTry, Outbox, Seen, Try},
    testing::{Lab, Now},
};

/// Each call for this amount fails.
const HOPELESS: u64 = 13;

/// The amount and the number of the try of each call.
type Calls = Arc<Mutex<Vec<(u64, u32)>>>;

#[mosaik::group(name = "lab wallet")]
#[derive(Default)]
struct Wallet {
    cents: u64,
    refunds: Vec<GivenUp>,
    #[remember("1h")]
    requests: Seen<u64, Compared<u64, Option<u64>>>,
    #[outbox(
        run = pay, then = Self::paid, otherwise = Self::refund,
        tries = 3, give_up_after = "1h", backoff = "1m", max_backoff = "5m", concurrency = 2
    )]
    payouts: Outbox<u64>,
    #[outbox(run = pay)]
    endless: Outbox<u64>,
}

#[mosaik::group]
impl Wallet {
    #[command(once = requests[id], compare = cents, mismatch = None)]
    fn deposit(&mut self, id: u64, cents: u64, _note: String) -> Option<u64> {
        self.cents += cents;
        Some(self.cents)
    }

    #[command(mismatch = None, compare = cents, once = requests[id])]
    fn withdraw(&mut self, ctx: &Ctx, id: u64, cents: u64) -> Option<u64> {
        self.cents -= cents;
        self.payouts.send(ctx, cents);
        Some(self.cents)
    }

    #[command]
    fn insist(&mut self, ctx: &Ctx) {
        self.endless.send(ctx, HOPELESS);
    }

    fn paid(&mut self, _: u64, (): ()) {}

    fn refund(&mut self, _: &Ctx, cents: u64, why: GivenUp) {
        self.cents += cents;
        self.refunds.push(why);
    }

    #[query]
    fn books(&self) -> (u64, Vec<GivenUp>) {
        (self.cents, self.refunds.clone())
    }
}

async fn pay(_: EffectKey, cents: u64, calls: &Calls, this: &Try) -> anyhow::Result<()> {
    calls.lock().unwrap().push((cents, this.number()));
    anyhow::ensure!(cents != HOPELESS, "no such payee");
    Ok(())
}

/// A wallet with 100 cents.
fn open() -> (Lab, WalletGroup, Calls) {
    let lab = Lab::new();
    let calls = Calls::default();
    lab.resource(calls.clone());
    let wallet = lab.group::<Wallet>();
    wallet.deposit(0, 100, String::new()).now().unwrap();
    (lab, wallet, calls)
}

#[track_caller]
fn check_stuck(lab: &Lab, words: &str) {
    let error = lab.run_effects().now().unwrap_err().to_string();
    assert!(error.contains(words), "{error}");
}

fn pass_minutes(lab: &Lab, minutes: u64) {
    lab.advance(Duration::from_secs(60 * minutes)).unwrap();
}

#[test]
fn hopeless_effect_is_refunded_after_its_tries() {
    let (lab, wallet, calls) = open();
    wallet.withdraw(1, HOPELESS).now().unwrap();
    wallet.withdraw(2, 20).now().unwrap();
    check_stuck(&lab, "no such payee");
    check_stuck(&lab, "back-off for 60s");
    pass_minutes(&lab, 1);
    check_stuck(&lab, "no such payee");
    lab.restart().unwrap();
    pass_minutes(&lab, 1);
    check_stuck(&lab, "back-off for 60s");
    pass_minutes(&lab, 1);
    assert_eq!(lab.run_effects().now().unwrap(), 1);
    let expected = [(HOPELESS, 1), (20, 1), (HOPELESS, 2), (HOPELESS, 3)];
    assert_eq!(*calls.lock().unwrap(), expected);
    assert_eq!(
        wallet.books().now().unwrap(),
        (80, vec![GivenUp::TooManyTries])
    );
    lab.verify().unwrap();
}

#[test]
fn old_and_skipped_messages_are_refunded() {
    let (lab, wallet, calls) = open();
    for (id, cents) in [(1, 5), (2, HOPELESS), (3, 20)] {
        wallet.withdraw(id, cents).now().unwrap();
    }
    lab.skip(&wallet, "payouts").unwrap();
    pass_minutes(&lab, 60);
    assert_eq!(lab.run_effects().now().unwrap(), 2);
    assert_eq!(*calls.lock().unwrap(), [(HOPELESS, 1), (20, 1)]);
    let refunds = vec![GivenUp::Skipped, GivenUp::TooOld];
    assert_eq!(wallet.books().now().unwrap(), (80, refunds));
    lab.verify().unwrap();
}

#[test]
fn effect_without_a_limit_sees_its_tries() {
    let (lab, wallet, calls) = open();
    wallet.insist().now().unwrap();
    check_stuck(&lab, "no such payee");
    check_stuck(&lab, "no such payee");
    assert_eq!(*calls.lock().unwrap(), [(HOPELESS, 1), (HOPELESS, 2)]);
}

#[test]
fn known_key_refuses_another_call() {
    let (lab, wallet, _) = open();
    for _ in 0..2 {
        assert_eq!(wallet.withdraw(0, 100).now().unwrap(), None);
        assert_eq!(wallet.deposit(0, 99, String::new()).now().unwrap(), None);
        assert_eq!(
            wallet.deposit(0, 100, "again".into()).now().unwrap(),
            Some(100)
        );
        lab.restart().unwrap();
    }
    pass_minutes(&lab, 61);
    assert_eq!(wallet.withdraw(0, 100).now().unwrap(), Some(0));
    lab.verify().unwrap();
}

#[mosaik::group(name = "lab mailer")]
#[derive(Default)]
struct Mailer {
    #[outbox(run = post, then = Self::sent, otherwise = Self::unsent, tries = 4)]
    mails: Outbox<()>,
    errors: Vec<Option<String>>,
}

#[mosaik::group]
impl Mailer {
    #[command]
    fn add(&mut self, ctx: &Ctx) {
        self.mails.send(ctx, ());
    }

    fn sent(&mut self, (): (), (): ()) {}

    fn unsent(&mut self, _: &Ctx, (): (), _: GivenUp, error: Option<String>) {
        self.errors.push(error);
    }

    #[query]
    fn errors(&self) -> Vec<Option<String>> {
        self.errors.clone()
    }
}

/// The first two tries name a delay of ten minutes.
async fn post(_: EffectKey, (): (), this: &Try, next: &NextTry) -> Result<(), String> {
    if this.number() <= 2 {
        next.after(Duration::from_secs(600));
    }
    Err(format!("busy at try {}", this.number()))
}

#[test]
fn failed_effect_keeps_named_delay_and_last_error() {
    let lab = Lab::new();
    let mailer = lab.group::<Mailer>();
    mailer.add().now().unwrap();
    check_stuck(&lab, "busy at try 1");
    pass_minutes(&lab, 9);
    check_stuck(&lab, "back-off for 60s");
    pass_minutes(&lab, 1);
    check_stuck(&lab, "busy at try 2");
    check_stuck(&lab, "back-off for 600s");
    lab.restart().unwrap();
    check_stuck(&lab, "busy at try 3");
    assert_eq!(lab.run_effects().now().unwrap(), 1);

    mailer.add().now().unwrap();
    lab.skip(&mailer, "mails").unwrap();
    let errors = [Some("busy at try 4".into()), None];
    assert_eq!(mailer.errors().now().unwrap(), errors);
    lab.verify().unwrap();
}
