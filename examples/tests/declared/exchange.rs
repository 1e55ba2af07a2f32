//! Runs the exchange through kills, a backup under load, and a restore into a new network.

use std::fs;

use super::Processes;
use crate::Running;

/// With four cores, the markets have different hosts.
const ROLES: [&str; 7] = [
    "core .",
    "core .",
    "core .",
    "core .",
    "gateway",
    "payer .",
    "auditor .",
];
const TRADER: usize = ROLES.len();
/// The last market opens before this order.
const ALL_OPEN: u64 = 57;
const ENDLESS: u64 = u64::MAX;

#[test]
#[ignore = "long"]
fn exchange_adds_up_after_kills_and_a_restore() {
    let mut old = Processes::new("exchange");
    (0..TRADER).for_each(|at| old.play(at, ROLES[at], false));
    old.trade(0, ENDLESS);
    old.advance();
    for victims in [&[0][..], &[1], &[2], &[3], &[4, 5, 6]] {
        old.running.retain(|at, _| !victims.contains(at));
        // The other cores continue, but the other roles have one process each.
        if victims.len() == 1 {
            old.advance();
        }
        victims
            .iter()
            .for_each(|&at| old.play(at, ROLES[at], false));
        old.advance();
    }

    old.running.clear();
    (0..TRADER).for_each(|at| old.play(at, ROLES[at], false));
    // The trader repeats an order. It fails if an order has another number than the first time.
    let last = old.last_order();
    old.trade(last, ENDLESS);
    old.advance();

    // A backup holds `create`, so the load would pause if the trader still opened markets.
    old.wait("placed", |order, _| order[0] >= ALL_OPEN);
    let saved = old.last_order();
    old.complete("backup saved");
    old.advance();
    old.running.remove(&TRADER);
    let last = old.last_order();
    let end = last + 5;
    old.finish(last, end);
    old.running.clear();

    let mut new = Processes::new("exchange");
    for name in ["saved", "trades", "payouts"] {
        fs::rename(old.data.path().join(name), new.data.path().join(name)).unwrap();
    }
    (0..TRADER).for_each(|at| new.play(at, ROLES[at], true));
    new.complete("restore saved");
    let summary = new.finish(saved, end + 10);
    assert!(summary.contains(" 20 markets"), "{summary}");
}

impl Processes {
    fn play(&mut self, at: usize, role: &str, awaits_restore: bool) {
        let mut command = self.command();
        command.env("MOSAIK_AWAIT_RESTORE", awaits_restore.to_string());
        self.spawn(at, command.args(role.split(' ')));
    }

    fn trade(&mut self, from: u64, to: u64) {
        self.play(TRADER, &format!("trader {from} {to}"), false);
    }

    fn last_order(&mut self) -> u64 {
        self.lines.extend(self.receiver.try_iter());
        self.printed("placed").map(|it| it.0[0]).max().unwrap_or(0)
    }

    /// Waits until a new order has passed through the whole exchange.
    #[track_caller]
    fn advance(&mut self) {
        let later = self.last_order() + 3;
        self.wait("audited", |trade, _| trade[0].max(trade[1]) >= later);
    }

    /// Places the last orders, and returns the summary of the example's check.
    fn finish(&self, from: u64, to: u64) -> String {
        self.complete(&format!("trader {from} {to}"));
        let summary = self.complete("check .");
        assert!(summary.contains(&format!(" {to} orders")), "{summary}");
        summary
    }

    /// Runs a process that must succeed, and returns its output.
    fn complete(&self, args: &str) -> String {
        let output = Running::start(self.command().args(args.split(' '))).output();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        println!("{args}: {text}");
        assert!(output.status.success(), "`{args}` failed");
        text
    }
}
