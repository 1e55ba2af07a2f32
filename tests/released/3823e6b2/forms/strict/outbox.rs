//! Outboxes and keys under strict lints.

use mosaik::{
    Ctx,
    outbox::{EffectKey, Inbox, Outbox, Seen},
};

/// A shop that sends to itself.
#[mosaik::group]
#[derive(Debug, Default)]
pub struct Shop {
    total: u64,
    #[inbox]
    inbox: Inbox,
    #[remember("1h")]
    bought: Seen<(u8, u64), ()>,
    #[outbox(to = Self::bill)]
    bills: Outbox<u64>,
    #[outbox(run = pay, then = Self::paid)]
    payouts: Outbox<u64>,
}

#[mosaik::group]
impl Shop {
    /// Only the key uses `till` and `id`.
    #[command(once = bought[(till, id)])]
    pub fn buy(&mut self, ctx: &Ctx, till: u8, id: u64, cents: u64) {
        self.bills.send(ctx, cents);
    }

    #[command(inbox)]
    fn bill(&mut self, ctx: &Ctx, cents: u64) {
        self.payouts.send(ctx, cents);
    }

    fn paid(&mut self, cents: u64, fee: u64) {
        self.total += cents + fee;
    }
}

fn pay(_: EffectKey, cents: u64) -> impl Future<Output = Result<u64, String>> {
    std::future::ready(Ok(cents / 100))
}
