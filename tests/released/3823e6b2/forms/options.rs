//! The new options of streams, keyed groups and services. This module only has to compile.

use futures::Stream;
use mosaik::{
    Ctx, Network,
    outbox::{Inbox, KeyedOutbox},
    services::{Answers, CallError, CallInfo, CallRefusal, Hook},
    tickets::{Algorithm, Jwt},
};

fn checks(class: &str) -> Jwt {
    Jwt::secret(Algorithm::Hs256, "secret")
        .unwrap()
        .class(class)
}

#[mosaik::stream(reserve_bytes = 1_000_000)]
struct Task(u64);

#[mosaik::stream(
    retain = "7d",
    retain_bytes = "50GiB",
    remember = "5m",
    lag = drop_oldest,
    join = tag("storage"),
    founders = 3,
    voters = 3,
    key = "secret",
    ticket = checks("user"),
    member_ticket = checks("member"),
    evict_after = "1m",
    command_timeout = "5s",
    fail_fast,
    heartbeat = "50ms",
    election_timeout = ("200ms", "300ms"),
    preference = avoid,
)]
enum Change {
    Opened(u64),
    Closed,
}

#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct TenantId(String);

#[mosaik::group(name = "tenant", per = TenantId, member_ticket = checks("member"))]
#[derive(Default)]
struct Tenant {
    #[inbox]
    inbox: Inbox,
    #[outbox(to = Self::greet)]
    greetings: KeyedOutbox<TenantId, TenantId>,
}

#[mosaik::group]
impl Tenant {
    #[command(inbox)]
    fn greet(&mut self, ctx: &Ctx, sender: TenantId) {
        self.greetings.send_to(ctx, sender, Self::key_of(ctx));
    }
}

struct Audit;

impl Hook for Audit {}

fn authorize(_: &mut CallInfo) -> Result<(), CallRefusal> {
    Ok(())
}

struct Feed;

#[mosaik::service(
    handler_timeout = "1d",
    max_request = 1024,
    max_hops = 4,
    server_hook = Audit,
    server_hook = authorize,
    client_hook = Audit,
)]
impl Feed {
    #[call(long_poll, deny_unknown_arguments)]
    async fn after(&self, number: u64) -> u64 {
        number + 1
    }

    #[call]
    fn fallible(&self) -> Result<impl Stream<Item = u64>, String> {
        Ok(futures::stream::empty())
    }

    #[call(refusable)]
    fn refusable(&self) -> Result<impl Stream<Item = u64>, CallRefusal> {
        Ok(futures::stream::empty())
    }
}

async fn open(network: &Network) -> Result<Result<Answers<u64>, String>, CallError> {
    Feed::client(network).fallible().await
}
