//! Names the public API that version 0.1.2 adds. This module only has to compile.

#![allow(clippy::all)]

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    time::{Duration, SystemTime},
};

use anyhow::Result;
use mosaik::{Builder, Ctx, GroupId, Network, PeerId};

const TIME: Duration = Duration::from_secs(1);

/// Requires public fields with these types.
macro_rules! fields {
    ($owner:ty { $($field:ident: $type:ty),* $(,)? }) => {
        $(const _: fn(&$owner) -> &$type = |owner| &owner.$field;)*
    };
}

/// Requires variants that match these patterns.
macro_rules! variants {
    ($owner:ty: $($variant:pat),* $(,)?) => {
        $(const _: fn($owner) -> bool = |value| matches!(value, $variant);)*
    };
}

#[mosaik::stream]
struct Tick(u64);

#[mosaik::group(event = u64)]
#[derive(Default)]
struct Tally(u64);

#[mosaik::group]
impl Tally {
    #[query]
    fn total(&self) -> u64 {
        self.0
    }
}

#[mosaik::replicated]
struct Depot {
    stock: mosaik::collections::Map<u64, u64>,
    lock: mosaik::collections::Lock,
}

fn builder(builder: Builder, addr: SocketAddr) -> Builder {
    builder
        .name("node")
        .env()
        .zone("east")
        .spread(true)
        .ready_after("warm")
        .http(addr)
        .resource(1_u8)
        .relay_authority(b"pem")
        .relay_proxy("proxy")
        .heal_damaged_logs(false)
}

async fn insight(network: Network, peer: PeerId) -> Result<()> {
    use mosaik::insight::*;
    let _: (&str, Status, Health) = (network.name(), network.status(), network.health());
    let _: (String, Option<SocketAddr>) = (network.metrics(), network.http_addr());
    let readiness: &Readiness = network.readiness();
    readiness.set("warm", true);
    readiness.ignore_group("tally");
    let survey: Survey = network.survey(TIME).await;
    let _: Option<(&Node, &Status)> = survey.statuses().next();
    let _: (String, Vec<String>) = (survey.name_of(peer), survey.needed_for(peer));
    let _: (Vec<Finding>, BTreeMap<&str, &Group>) = (survey.problems(), survey.groups());
    let _: bool = survey.nodes[0].is_alive();
    let _: fn(&Latency) -> [u64; 3] =
        |latency| [latency.count(), latency.counts[0], Latency::BOUNDS[0]];
    network.run().await
}

async fn services(network: Network, peer: PeerId, jwt: fn() -> mosaik::tickets::Jwt) -> Result<()> {
    use mosaik::services::*;
    const ECHO: Method<u64, u64> = Method::new("echo")
        .idempotent()
        .hedge(TIME)
        .timeout(TIME)
        .schema("1");
    const LIST: Method<u64, u64> = Method::DEFAULT;
    async fn echo<T: Message>(caller: Caller, request: T) -> T {
        let _: (PeerId, Option<Duration>, bool) =
            (caller.peer(), caller.time_left(), caller.is_cancelled());
        caller.cancelled().await;
        request
    }
    let services: &Services = network.services();
    let _: Serving = services.serve("plain", |request: u64| async move { request });
    let plain: Client<Method<u64, u64>> = services.client("plain");
    let _: (Call<u64>, Replies<u64>) = (plain.call(1), plain.all(1));

    let server: ServerBuilder = services.server_builder("echo");
    let serving = server
        .call(ECHO, echo)
        .stream(LIST, |_, end| futures::stream::iter(0..end))
        .max_concurrent(1)
        .max_queued(1)
        .max_streams(1)
        .max_bytes(MAX_MESSAGE)
        .grace(TIME)
        .require(|_| true)
        .ticket(jwt())
        .serve();
    let _: (bool, When, ServiceExplanation) =
        (serving.is_online(), serving.when(), serving.explain());
    serving.close().await;

    let client: ClientBuilder = services.client_builder("echo");
    let client: Client = client
        .call(ECHO)
        .stream(LIST)
        .timeout(TIME)
        .fail_fast(true)
        .require(|entry| entry.services().any(|name| name == "echo"))
        .ticket(jwt())
        .build();
    let client = client.at(peer).by_key(1).with_timeout(TIME);
    let _: (bool, Option<String>) = (client.is_online(), client.explain().cause());
    client.when().online().at_least(2).await;
    let _: Condition = client.when().not().offline();
    let _: bool = client.when().at_least(1).not().holds();
    let mut answers: Answers<u64> = client.stream(LIST, 1);
    let _: Option<u64> = answers.recv().await?;
    let _: Option<(PeerId, Result<u64, CallError>)> = client.all(ECHO, 1).next().await;
    let error = client.call(ECHO, 1).await.unwrap_err();
    let _: (Outcome, Cause, Option<PeerId>) = (error.outcome(), error.cause(), error.peer());
    Ok(())
}

async fn groups(network: Network, group: mosaik::Group<Tally>) -> Result<()> {
    use mosaik::groups::*;
    group.set_preference(Preference::Avoid);
    group.when().not().online().await;
    let _: Option<u64> = group.leader_token().await;
    let _: Event = group.events().recv().await?;
    let (_, cursor): (u64, Cursor) = group.with_cursor(group.read(|tally| tally.0)).await?;
    let _: Version = group.follow_from(cursor).cursor().version();
    let client = Tally::connect(&network);
    let _: (u64, Cursor) = client.with_cursor(client.total()).await?;
    let _: Follower<u64> = client.follow_from(Cursor::START);
    let task: Supervised = group.lead(|lead: Lead<Tally>| async move {
        let _: (u64, bool, Network) = (lead.token(), lead.is_held(), lead.network());
        let _: mosaik::Producer<Tick> = lead.producer();
        lead.lost().await;
        Ok(())
    });
    task.detach();
    let _ = Pending::try_outcome::<u64>;
    variants!(Event: Event::Differs(_), Event::Repaired, Event::CommandsLost(_), Event::TimerPanicked(_));
    variants!(Unavailable: Unavailable::NoProgress(_), Unavailable::Differs(_));
    variants!(TransferError: TransferError::NotReady { .. });
    Ok(())
}

fn timers(ctx: &Ctx, timer: mosaik::groups::Timer<'_>, _: impl mosaik::groups::TimerKey) {
    let _: [bool; 4] = [
        ctx.has_timer("close"),
        timer.after(TIME),
        timer.at(ctx.now()),
        timer.cancel(),
    ];
    let _: Option<SystemTime> = timer.due();
}

async fn operations(network: Network, peer: PeerId) -> Result<()> {
    use mosaik::groups::*;
    let groups = network.groups();
    let _: Result<Steered, SteerError> = groups.transfer("tally", Some(peer), None).await;
    let _: Steered = groups.remove("tally", peer, Some("key")).await?;
    let _: Vec<Steered> = groups.drain_at(peer, &["key"]).await?;
    let _: Vec<Steered> = network.drain().await?;
    let _: bool = groups.verify("tally", None).await?.is_equal();
    let _: Result<Vec<PeerId>, RepairError> = groups.repair("tally", peer, None).await;
    let _: std::io::Result<()> = groups.allow_founding().await;
    let _: [fn(&MemberReport) -> Option<&str>; 3] = [
        MemberReport::repaired,
        MemberReport::changed_by_restart,
        MemberReport::sickness,
    ];
    let _ = (Exporting::is_current, Exporting::recv, Importing::recv);
    fields!(SchemaReport { early: Vec<EarlyValues> });
    Ok(())
}

async fn stores(depot: DepotWriter) {
    use mosaik::{collections::Hold, groups::*};
    async fn task(hold: Hold) -> Result<()> {
        let _: (u64, bool, Network) = (hold.token(), hold.is_held(), hold.network());
        let _: mosaik::Producer<Tick> = hold.producer();
        hold.lost().await;
        Ok(())
    }
    let _: GroupId = depot.id();
    let _: [Option<u64>; 2] = [depot.leader_term(), depot.leader_token().await];
    depot.set_preference(Preference::Prefer);
    let _ = depot.stock.changes_from(Cursor::START).next().await;
    let _: [Supervised; 2] = [
        depot.lock.hold(task),
        depot.lock.hold_with_lease(TIME, task),
    ];
}

async fn streams(
    producer: mosaik::Producer<Tick>,
    consumer: mosaik::Consumer<Tick>,
    mut worker: mosaik::streams::Worker<Tick>,
    job: mosaik::streams::Job<Tick>,
) -> Result<()> {
    use mosaik::streams::*;
    let _ = |builder: ConsumerBuilder<Tick>| builder.mark_history_end().passive();
    let _ = |builder: WorkerBuilder<Tick>| builder.retry_delay(TIME);
    let _ = [Lag::Block, Lag::DropOldest, Lag::Disconnect];
    let _: fn(&mut Position) = Position::forget_fence;
    let _: [StreamExplanation; 3] = [producer.explain(), consumer.explain(), worker.explain()];
    let _: [Condition; 2] = [
        producer.when().at_least(2),
        consumer.when().not().with_tag("east"),
    ];
    producer.delete_key(Tick(1)).await?;
    let _: Vec<ShareInfo> = producer.shares();
    let _: Result<u64, RemoveShareError> = producer.remove_share("share");
    let mut letters: DeadLetters<Tick> = producer.abandoned();
    let _: Result<DeadLetter<Tick>, StreamEnded> = letters.recv().await;
    let _: u64 = letters.missed();
    let control: JobControl = Job::control(&job);
    let _: bool = control.still_working();
    control.retry_after(TIME);
    control.never_retry("reason");
    let _: (bool, &str) = (worker.is_online(), worker.topic());
    worker.drain().await;
    fields!(DeadLetter<Tick> { datum: Tick, share: String, reason: AbandonReason, failures: u32 });
    variants!(Event<Tick>: Event::HistoryEnd(_), Event::HistoryIncomplete(_));
    Ok(())
}

fn tickets(issuer: mosaik::tickets::JwtIssuer) -> Result<()> {
    use mosaik::tickets::*;
    let keys = JwtKeySet::from_json("{}")?;
    keys.replace(b"{}")?;
    let _: Option<u64> = TicketValidator::keys_revision(&Jwt::key_set(keys));
    let _: JwtIssuer = issuer.key_id("key");
    Ok(())
}

fn metric_names() -> [&'static str; 10] {
    use mosaik::metric_names::*;
    [
        GROUP_VOTERS_MISSING,
        GROUP_DIFFERENCES,
        GROUP_REPAIRS,
        GROUP_LOGS_DAMAGED,
        GROUP_LOGS_REPLACED,
        SERVICE_CALL_SECONDS,
        SERVICE_CALLS_FAILED,
        SERVICE_REPEATS,
        SERVICE_CALLS_BUSY,
        SERVICE_PANICS,
    ]
}

mod insight_types {
    use super::*;
    use mosaik::insight::*;
    fields!(Status {
        peer: PeerId,
        name: String,
        program: String,
        version: String,
        network: String,
        zone: Option<String>,
        tags: Vec<String>,
        uptime_ms: u64,
        health: Health,
        peers: usize,
        producers: Vec<Producer>,
        consumers: Vec<Consumer>,
        servers: Vec<Server>,
        clients: Vec<Client>,
        groups: Vec<Group>,
        links: Vec<Link>,
        disk: Option<Disk>,
    });
    fields!(Producer {
        topic: String,
        datums: u64,
        bytes: u64,
        waits: Option<Missing>,
        channels: Vec<Channel>,
        shares: Vec<Share>,
    });
    fields!(Consumer {
        topic: String,
        share: Option<String>,
        datums: u64,
        bytes: u64,
        missed: u64,
        waits: Option<Missing>,
        channels: Vec<Channel>,
    });
    fields!(Channel {
        peer: PeerId,
        is_connected: bool,
        missing: Option<Missing>,
        datums: u64,
        lag: u64,
        holds_back: bool,
        behind_ms: u64,
    });
    fields!(Share {
        name: String,
        workers: usize,
        failing_workers: usize,
        is_unattended: bool,
        open: u64,
        abandoned: u64,
        holds_back: bool,
    });
    fields!(Missing {
        obstacle: Obstacle,
        cause: String,
        similar: Option<String>,
    });
    variants!(Obstacle:
        Obstacle::Absent,
        Obstacle::Name,
        Obstacle::Type,
        Obstacle::Ticket,
        Obstacle::Route,
        Obstacle::Other,
    );
    fields!(Server {
        service: String,
        running: usize,
        queued: usize,
        methods: Vec<Calls>,
    });
    fields!(Client {
        service: String,
        servers: Vec<PeerId>,
        waits: Option<Missing>,
        methods: Vec<Calls>,
    });
    fields!(Calls {
        method: String,
        outcomes: BTreeMap<String, u64>,
        latency: Latency,
    });
    fields!(Group {
        name: String,
        role: Role,
        is_online: bool,
        waits: Option<Missing>,
        is_durable: bool,
        leader: Option<PeerId>,
        term: Option<u64>,
        applied: Option<u64>,
        committed: Option<u64>,
        behind: u64,
        is_catching_up: bool,
        voters: Vec<Voter>,
        spare: Option<usize>,
        switches: u32,
        log_bytes: u64,
        snapshot_bytes: u64,
        timers: u64,
        commands: Calls,
        queries: Calls,
    });
    variants!(Role:
        Role::Leader,
        Role::Voter,
        Role::Learner,
        Role::Observer,
        Role::Client,
        Role::Ended,
        Role::Joining,
    );
    fields!(Voter {
        peer: PeerId,
        missing: Option<String>,
        behind: Option<u64>,
    });
    fields!(Link {
        peer: PeerId,
        route: Route,
        rtt_micros: Option<u64>,
    });
    variants!(Route:
        Route::Relayed,
        Route::Tcp,
        Route::Direct,
    );
    fields!(Disk {
        used_bytes: u64,
        free_bytes: u64,
        total_bytes: u64,
        syncs: Latency,
    });
    fields!(Health {
        is_ready: bool,
        problems: Vec<Problem>,
    });
    fields!(Problem {
        severity: Severity,
        subject: Subject,
        cause: String,
        remedy: String,
        blocks_readiness: bool,
    });
    variants!(Severity:
        Severity::Fault,
        Severity::Risk,
    );
    fields!(Subject {
        kind: Kind,
        name: String,
    });
    variants!(Kind:
        Kind::Group,
        Kind::Topic,
        Kind::Service,
        Kind::Node,
    );
    fields!(Latency { micros: u64 });
    fields!(Survey {
        nodes: Vec<Node>,
    });
    fields!(Node {
        peer: PeerId,
        name: String,
        software: String,
        offers: Offers,
        status: Option<Status>,
        silence: Option<Silence>,
    });
    fields!(Offers {
        produces: Vec<String>,
        consumes: Vec<String>,
        services: Vec<String>,
        groups: Vec<String>,
    });
    variants!(Silence:
        Silence::OldVersion,
        Silence::TimedOut,
        Silence::Failed(_),
    );
    fields!(Finding {
        problem: Problem,
        nodes: Vec<PeerId>,
    });
}

mod services_types {
    use mosaik::services::*;
    variants!(Outcome:
        Outcome::DidNotRun,
        Outcome::MayHaveRun,
        Outcome::Ran,
    );
    variants!(Cause:
        Cause::NoServer,
        Cause::Busy,
        Cause::Closing,
        Cause::TimedOut,
        Cause::Disconnected,
        Cause::Panicked,
        Cause::TooLarge,
        Cause::Unencodable,
        Cause::Undecodable,
        Cause::ShutDown,
        Cause::Misdeclared,
    );
}

mod groups_types {
    use super::*;
    use mosaik::groups::*;
    fields!(Verification {
        version: u64,
        has_states: bool,
        members: Vec<(PeerId, Result<u64, String>)>,
        unconfirmed: Vec<PeerId>,
    });
    variants!(RepairError:
        RepairError::NotFound(_),
        RepairError::NoMember,
        RepairError::Refused(_),
        RepairError::Failed { peer: _, why: _, .. },
    );
    fields!(Steered {
        group: String,
        leader: Option<PeerId>,
        voters: usize,
    });
    variants!(SteerError:
        SteerError::Report(_),
        SteerError::UnknownNode(_),
        SteerError::NotMember { group: _, peer: _, .. },
        SteerError::Refused { group: _, why: _, .. },
        SteerError::Impossible { group: _, why: _, .. },
        SteerError::Outdated { group: _, peer: _, .. },
        SteerError::Unconfirmed { group: _, why: _, .. },
        SteerError::Undrained { peer: _, why: _, .. },
    );
    fields!(EarlyValues {
        peer: PeerId,
        path: String,
        count: u64,
    });
}

mod streams_types {
    use mosaik::streams::*;
    fields!(ShareInfo {
        name: String,
        workers: usize,
        failing_workers: usize,
        is_unattended: bool,
        open: u64,
        abandoned: u64,
    });
    variants!(RemoveShareError:
        RemoveShareError::NotFound,
        RemoveShareError::HasWorkers(_),
    );
    variants!(AbandonReason:
        AbandonReason::Failed,
        AbandonReason::TimedOut,
        AbandonReason::WorkerDied,
        AbandonReason::Rejected(_),
        AbandonReason::Unreadable,
        AbandonReason::Fenced,
        AbandonReason::NoWorker,
        AbandonReason::Removed,
        AbandonReason::ShutDown,
    );
}
