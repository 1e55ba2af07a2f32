//! The groups and nodes of these tests.

use std::time::SystemTime;

use mosaik::{
    Builder, Ctx, Group, Network,
    discovery::Entry,
    groups::GroupBuilder,
    outbox::{Inbox, Outbox},
    sim::World,
    tickets::{AccessTicket, Rejection, TicketValidator, Validity},
};
use mosaik_tests::{Simulation, Wait, build_on, machines::Counter, within};

pub(super) const SIMULATION: Simulation = Simulation::DEFAULT.seed(0);
pub(super) const WAIT: Wait = Wait::DEFAULT.every_millis(20);

pub(super) const KEY: &str = "sesame";
pub(super) const OPERATOR: &str = "words of the operator";

/// Accepts each ticket of a class.
pub(super) struct Class(pub(super) &'static str);

impl TicketValidator for Class {
    fn class(&self) -> &str {
        self.0
    }

    fn validate(&self, _: &AccessTicket, _: &Entry, _: SystemTime) -> Result<Validity, Rejection> {
        Ok(Validity::Unlimited)
    }
}

pub(super) fn ticket(class: &str) -> AccessTicket {
    AccessTicket {
        class: class.into(),
        data: "valid".into(),
    }
}

#[mosaik::group(name = "guarded shop", key = KEY, ticket = Class("user"), member_ticket = Class("member"))]
#[derive(Default)]
pub(super) struct Shop {
    #[outbox(to = Depot::take)]
    orders: Outbox<u64>,
}

#[mosaik::group]
impl Shop {
    #[command]
    pub(super) fn order(&mut self, ctx: &Ctx, id: u64) {
        self.orders.send(ctx, id);
    }
}

#[mosaik::group(name = "guarded depot", key = KEY)]
#[derive(Default)]
pub(super) struct Depot {
    #[inbox]
    inbox: Inbox,
    pub(super) last: u64,
}

#[mosaik::group]
impl Depot {
    #[command(inbox)]
    pub(super) fn take(&mut self, id: u64) {
        self.last = id;
    }
}

#[mosaik::group(name = "guarded tenant", per = u32, key = KEY, ticket = Class("user"), member_ticket = Class("member"))]
#[derive(Default)]
pub(super) struct Tenant {
    visits: u64,
}

#[mosaik::group]
impl Tenant {
    #[command]
    pub(super) fn visit(&mut self) -> u64 {
        self.visits += 1;
        self.visits
    }
}

#[mosaik::stream(name = "guarded sales", retain = "1h", join = tag("guarded sales"), key = KEY, ticket = Class("user"), member_ticket = Class("member"))]
pub(super) struct Sale(pub(super) u64);

pub(super) fn counts(node: &Network) -> GroupBuilder<Counter> {
    node.groups().builder("counts")
}

pub(super) fn guarded(node: &Network) -> GroupBuilder<Counter> {
    counts(node)
        .key(KEY)
        .ticket(Class("user"))
        .member_ticket(Class("member"))
}

/// Starts a node with the options that `words` name.
pub(super) async fn node(world: &World, words: &str) -> Network {
    let host = world.host(&format!("node-{}", world.hosts().len()));
    let builder = words
        .split_whitespace()
        .fold(host.builder("access", &world.hosts()), option);
    build_on(&host, builder).await
}

fn option(builder: Builder, word: &str) -> Builder {
    match word {
        "secret" => builder.shared_secret("words of the network"),
        "operator" => builder.operator_secret(OPERATOR),
        "impostor" => builder.operator_secret("other words"),
        "user" | "member" => builder.access_ticket(ticket(word)),
        "disk" => builder.data_dir("/data"),
        "storage" => builder.tags(["guarded sales"]),
        "waiting" => builder.await_restore(),
        _ => panic!("unknown option `{word}`"),
    }
}

/// Starts a voter for each text of options. The first voter leads.
pub(super) async fn voters(
    world: &World,
    words: &[&str],
    group: fn(&Network) -> GroupBuilder<Counter>,
) -> (Vec<Network>, Vec<Group<Counter>>) {
    let (mut nodes, mut groups) = (Vec::new(), Vec::new());
    for words in words {
        let node = node(world, words).await;
        let member = group(&node).join();
        within(member.when().online()).await;
        nodes.push(node);
        groups.push(member);
    }
    within(groups[0].when().voters(words.len()).leader()).await;
    (nodes, groups)
}

/// Waits until `node` knows the present groups of `other`.
pub(super) async fn meet(node: &Network, other: &Network) {
    let entry = || node.discovery().catalog().get(&other.local().id());
    WAIT.until(|| entry().is_some_and(|it| it.groups() == other.discovery().me().groups()))
        .await;
}

#[track_caller]
pub(super) fn check_refused<T>(result: Result<T, impl ToString>, words: &str) {
    let why = result.err().expect("a refusal").to_string();
    assert!(why.contains(words), "{why}");
}
