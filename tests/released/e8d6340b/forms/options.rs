//! The new options of streams, groups, stores and services.

#![allow(clippy::type_complexity, reason = "the forms spell out their types")]

use std::time::Duration;

use mosaik::{
    Ctx,
    collections::{Counter, Map},
    groups::DeclaredGroup,
    outbox::{Compared, EffectKey, GivenUp, Inbox, KeyedOutbox, Outbox, Seen, Try},
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

#[mosaik::stream(samples("thaler", 'q', 0.125, b"seal", 70_000, -70_001))]
struct Sampled(u64);

#[mosaik::stream(codec = json)]
struct Sparse {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    note: Option<String>,
}

#[mosaik::stream]
#[serde(tag = "kind", content = "value")]
enum Tagged {
    Number(u64),
}

#[mosaik::stream]
#[serde(untagged)]
enum Untagged {
    Number(u64),
    Text(String),
}

#[derive(Clone, Serialize, Deserialize)]
struct Header {
    id: u64,
}

#[mosaik::stream]
struct Flattened {
    #[serde(flatten)]
    header: Header,
}

#[mosaik::stream]
struct Marked {
    #[serde(with = "mosaik::json")]
    body: Value,
}

#[mosaik::stream(
    retain = "1d",
    join = tag("storage"),
    queues = ["mail", "audit"],
    bury_unreadable_after = "20s",
    codec = json,
    samples(70_002),
    key = "old",
    also_accept_key = "new",
    withdraw_ticket = "guest",
)]
struct Letter(String);

#[mosaik::group(
    name = "tenant",
    per = u32,
    revision = 2..=3,
    retain_exports = "2d",
    retain_exports_bytes = "5MiB",
    key = "old",
    also_accept_key = "new",
    withdraw_ticket = "guest",
    withdraw_ticket = "visitor",
    samples(70_003),
)]
#[derive(Default)]
struct Tenant {
    #[inbox]
    inbox: Inbox,
    #[outbox(to = Self::credit, otherwise = Self::refund)]
    transfers: KeyedOutbox<u32, u64>,
    #[outbox(
        run = pay,
        then = Self::paid,
        otherwise = Self::unsure,
        tries = 8,
        give_up_after = "1h",
        backoff = "1s",
        max_backoff = "1m",
    )]
    payouts: Outbox<u64>,
    #[remember("24h")]
    requests: Seen<u64, Compared<(String, u64), Result<(), String>>>,
    cents: u64,
}

#[mosaik::group]
impl Tenant {
    #[command(inbox)]
    fn credit(&mut self, cents: u64) {
        self.cents += cents;
    }

    #[command(once = requests[id], compare = (account, cents), mismatch = Err("the id is in use".into()))]
    fn deposit(&mut self, id: u64, account: String, cents: u64) -> Result<(), String> {
        if account.is_empty() {
            return Err("no account".into());
        }
        self.cents += cents;
        Ok(())
    }

    fn refund(&mut self, cents: u64, _: GivenUp) {
        self.cents += cents;
    }

    fn paid(&mut self, _: u64, (): ()) {}

    fn unsure(&mut self, _: &Ctx, _: u64, _: GivenUp) {}
}

async fn pay(_: EffectKey, _: u64, _: &Try) -> anyhow::Result<()> {
    Ok(())
}

#[mosaik::group(revision = 2)]
#[derive(Default)]
struct Revised;

#[mosaik::group]
impl Revised {}

#[mosaik::replicated(
    samples(70_004),
    key = "old",
    also_accept_key = "",
    withdraw_ticket = "guest"
)]
struct Inventory {
    #[collection(name = "")]
    visits: Counter,
    #[collection(retired, name = "by_number")]
    former: Map<(), ()>,
    #[collection(name = "codes")]
    by_code: Map<String, u64>,
}

struct Mirror;

#[mosaik::service(samples(70_005))]
impl Mirror {
    #[call(codec = json)]
    async fn echo(&self, sparse: Sparse) -> Sparse {
        sparse
    }
}

#[test]
fn group_options_have_the_declared_values() {
    let options = Tenant::options();
    assert_eq!(options.also_accept_key.as_deref(), Some("new"));
    assert_eq!(options.withdrawn_tickets, ["guest", "visitor"]);
    assert_eq!(options.retain_exports, Duration::from_secs(2 * 86_400));
    assert_eq!(options.retain_exports_bytes, 5 << 20);
}
