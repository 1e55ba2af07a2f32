//! Names the public API that version 0.1.3 adds. This program only has to compile.

#![allow(dead_code, clippy::all)]

// These forms have no tests, so they need no place in `main.rs`.
mod options;
/// Declarations under strict lints.
#[forbid(unsafe_code)]
#[deny(
    missing_docs,
    missing_debug_implementations,
    unused_qualifications,
    unreachable_pub,
    unused,
    clippy::all,
    clippy::pedantic
)]
pub mod strict {
    pub mod outbox;
    pub mod service;
}

use std::{
    ops::RangeInclusive,
    sync::Arc,
    time::{Duration, SystemTime},
};

use futures::stream::{BoxStream, empty};
use mosaik::{
    Ctx, GroupError, Network, PeerId,
    collections::Map,
    groups::{GroupBuilder, Groups},
    services::{CallEnd, CallInfo, CallRefusal, Hook},
    tickets::Jwt,
};

const TIME: Duration = Duration::from_secs(1);

/// Requires public fields with these types.
macro_rules! fields {
    ($owner:ty { $($field:ident: $type:ty),* $(,)? }) => {
        $(const _: fn(&$owner) -> &$type = |owner| &owner.$field;)*
    };
}

/// Requires variants that match these patterns.
macro_rules! variants {
    ($owner:ident { $($variant:ident $(($($tuple:tt)*))? $({$($named:tt)*})?),* $(,)? }) => {
        $(const _: fn($owner) -> bool =
            |value| matches!(value, $owner::$variant $(($($tuple)*))? $({$($named)*})?);)*
    };
}

fn main() {}

/// Stands for a value of any type.
fn any<T>() -> T {
    unreachable!()
}

fn send<T: Send>(value: T) -> T {
    value
}

fn shared<T: Send + Sync + Unpin>() {}

#[mosaik::stream]
struct Tick(u64);

#[mosaik::stream(retain = "1d", join = always)]
struct Trade(u64);

#[mosaik::group(name = "market", per = u64, event = u64)]
#[derive(Default)]
struct Market(u64);

#[mosaik::group]
impl Market {
    #[query]
    fn total(&self) -> u64 {
        self.0
    }
}

#[mosaik::replicated]
struct Depot {
    stock: Map<u64, u64>,
}

struct Audit;

impl Hook for Audit {
    async fn before(&self, _: &mut CallInfo) -> Result<(), CallRefusal> {
        Ok(())
    }

    fn after(&self, _: &CallInfo, _: CallEnd) {}
}

struct Quotes;

impl mosaik::tickets::tdx::QuoteSource for Quotes {
    fn quote(&self, _: &[u8; 64]) -> std::io::Result<Vec<u8>> {
        any()
    }
}

mod attestation {
    use mosaik::tickets::tdx::*;

    use super::*;

    variants!(TdxError {
        Collateral(_),
        Measurement,
        Quote(_),
        Source(_),
        Lifetime,
        PlainDisk,
        KeyFromVariable,
    });
    fields!(Guest {
        mrtd: Measurement,
        rtmrs: [Measurement; 4],
        mr_config_id: Measurement,
        mr_owner: Measurement,
        mr_owner_config: Measurement,
        status: TcbStatus,
        advisories: Vec<String>,
        ppid: Vec<u8>,
        report_data: [u8; 64],
        valid_until: SystemTime,
    });
    variants!(TcbStatus {
        UpToDate,
        SwHardeningNeeded,
        ConfigurationNeeded,
        ConfigurationAndSwHardeningNeeded,
        OutOfDate,
        OutOfDateConfigurationNeeded,
        RelaunchAdvised,
        RelaunchAdvisedConfigurationNeeded,
    });

    fn attester() {
        let _: Attester = Attester::new(Quotes);
        let _: Attester = any::<Attester>().lifetime(TIME);
        let _: Attester = any::<Attester>().sealed_disk();
    }

    async fn collateral() {
        let _: Result<Collateral, TdxError> = Collateral::from_json(b"json");
        let _: Result<Collateral, TdxError> = Collateral::with_test_root(b"json", any::<&[u8]>());
        let _: Result<(), TdxError> = send(any::<&Collateral>().replace(b"json")).await;
        let _: SystemTime = any::<&Collateral>().expires();
        let _: Result<Guest, TdxError> =
            any::<&Collateral>().inspect(any::<&[u8]>(), any::<SystemTime>());
    }

    fn config_fs() {
        let _: ConfigFs = ConfigFs::new();
        let _: ConfigFs = ConfigFs::at("path");
    }

    fn images() {
        let _: Images = Images::new(any::<Vec<Image>>());
        any::<&Images>().replace(any::<Vec<Image>>());
    }

    fn image() {
        let _: Image = Image::new(any::<Measurement>(), any::<[Measurement; 4]>());
        let _: Image = Image::matching(any::<fn(&Guest) -> bool>());
    }

    fn tdx() {
        let _: Tdx = Tdx::new(any::<Collateral>(), any::<Images>());
        let _: Tdx = any::<Tdx>().allow_status(any::<TcbStatus>());
    }
}

mod groups {
    use mosaik::{collections::Hold, groups::*};

    use super::*;

    variants!(ImportRefused { NoOperator { member: _, leader: _, .. } });
    variants!(LiftError { DataDir(_), NoWriter, Unconfirmed(_), Refused(_) });
    variants!(SteerError { StillDrained { peer: _, why: _, .. } });
    variants!(GroupError { UnknownKey(_) });
    variants!(Unavailable { AwaitsRestore });
    variants!(Refusal { Operator { by: _, .. } });
    variants!(CharterError { Unsaved });

    async fn groups() {
        let _: Result<(), LiftError> = send(any::<&Groups>().lift_await_restore()).await;
        let _: Result<(), SteerError> =
            send(any::<&Groups>().undrain_at(any::<PeerId>(), any::<&[&str]>())).await;
    }

    fn member_report() {
        let _: bool = any::<&MemberReport>().awaits_restore();
        let _: Option<&str> = any::<&MemberReport>().incomplete();
    }

    fn lead() {
        let _: TaskControl = Lead::<Market>::control(any::<&Lead<Market>>());
        let _: Follower<u64> = Lead::<Market>::follow_turn(any::<&Lead<Market>>());
    }

    async fn task_control() {
        let _: Option<TaskStep> = any::<&TaskControl>().step();
        let _: bool = any::<&TaskControl>().is_stopping();
        send(any::<&TaskControl>().stopping()).await;
        any::<&TaskControl>().excuse_failure();
        let _: Watchdog = any::<&TaskControl>().watchdog(TIME);
    }

    fn watchdog() {
        any::<&Watchdog>().feed();
    }

    fn hold() {
        let _: TaskControl = Hold::control(any::<&Hold>());
    }

    fn other_items() {
        let _: GroupBuilder<Market> = Market::group_builder(any()).member_ticket(any::<Jwt>());
    }
}

mod insight {
    use mosaik::insight::*;

    use super::*;

    fields!(Problem { alert: Alert });
    variants!(Alert {
        GroupOffline,
        MemberLags,
        NoVoterToSpare,
        VoterMissing,
        CommandsLost,
        ReplicasDiffer,
        TaskFails,
        DiskFailed,
        DiskNearlyFull,
        NoProducer,
        NoConsumer,
        ConsumerLags,
        JobsAbandoned,
        Incident,
        OutboxStuck,
        OutboxDown,
        OutboxLags,
        OutboxFull,
        TopicFull,
        TopicLags,
        DatumsLost,
        SegmentsMissing,
        DeadLetters,
        ShareStuck,
        KeysStuck,
        General,
    });
    fields!(Status { keyed: Vec<Group>, names: Vec<NamedPeer> });
    fields!(NamedPeer {
        peer: PeerId,
        name: String
    });
    fields!(Share {
        failing_keys: u64,
        blocked: u64,
        failure: Option<String>,
        is_full_of_failures: bool,
    });
    fields!(Server { recent: Vec<Recent> });
    fields!(Client { recent: Vec<Recent> });
    fields!(Recent {
        server: PeerId,
        calls: Calls,
        hung: usize,
        severity: Option<Severity>,
        has_last_failed: bool,
    });
    fields!(Group {
        is_incomplete: bool,
        is_changing: bool,
        differs: bool,
        was_outvoted: bool,
        timer_lateness: Latency,
        task_turns: u64,
        task_failures: u64,
        running_tasks: u64,
        outboxes: Vec<OutboxStatus>,
        topic: Option<TopicStatus>,
        workers: Vec<Consumer>,
        keys: Option<KeyCounts>,
    });
    fields!(KeyCounts {
        all: u64,
        led: u64,
        offline: u64
    });
    fields!(OutboxStatus {
        name: String,
        to: Option<String>,
        flow: OutboxFlow,
        cause: Option<String>,
        severity: Option<Severity>,
        sent: u64,
        backlog: u64,
        backlog_bytes: u64,
        oldest_millis: u64,
    });
    variants!(OutboxFlow {
        Flowing,
        Held,
        Refused,
        Waiting,
        Blocked,
        Down
    });
    fields!(TopicStatus {
        name: String,
        first: u64,
        last: u64,
        bytes: u64,
        needed_bytes: u64,
        retain_bytes: u64,
        retain_millis: u64,
        drops_oldest: bool,
        declared_lower: Vec<String>,
        segments: u64,
        is_full: bool,
        stall: Option<String>,
        throttle: Option<String>,
        consumers: u64,
        readers: Vec<TopicReader>,
        files: TopicFiles,
    });
    fields!(TopicReader {
        name: String,
        is_share: bool,
        offset: u64,
        backlog: u64,
        lags_by_bytes: bool,
        lags_by_age: bool,
        missed: u64,
        has_missed_lately: bool,
        dead_letters: u64,
        is_paused: bool,
        workers: Option<usize>,
        severity: Option<Severity>,
    });
    fields!(TopicFiles {
        is_complete: bool,
        missing: u64,
        nowhere: u64,
        damaged: u64,
        foreign: u64,
        trouble: Option<String>,
    });
}

mod keyed {
    use mosaik::{groups::Options, keyed::*};

    use super::*;

    variants!(KeyError {
        Directory(_),
        Invalid(_),
        Unknown,
        Deleted,
        TooManyKeys,
        TooFewHosts { have: _, need: _, full: _, .. },
        Held,
        OtherDirectory,
        Undelivered(_),
        Unconfirmed(_),
    });
    fields!(KeyInfo {
        key: String,
        phase: KeyPhase,
        exists: bool,
        hosts: Vec<PeerId>,
        leaving: Vec<PeerId>,
    });
    variants!(KeyPhase {
        Planned,
        Founded,
        Restored,
        Deleting
    });

    fn key_error() {
        let _: bool = any::<&KeyError>().is_transient();
    }

    fn group_builder() {
        let _: Keyed<Market> = any::<GroupBuilder<Market>>().keyed();
        let _: Keyed<Market> = any::<GroupBuilder<Market>>().host_keys();
    }

    async fn keyed() {
        let _: Result<(), KeyError> = send(any::<&Keyed<Market>>().create(1_u64)).await;
        let _: MarketClient = any::<&Keyed<Market>>().get(1_u64);
        let _: Result<Vec<u64>, KeyError> = send(any::<&Keyed<Market>>().keys()).await;
        let _: Result<(), KeyError> = send(any::<&Keyed<Market>>().delete(1_u64)).await;
        let _: &Operator = any::<&Keyed<Market>>().operator();
    }

    async fn operator() {
        let _: Operator = Operator::new(any::<&Groups>(), "text", any::<Options>());
        let _: Result<Vec<KeyInfo>, KeyError> = send(any::<&Operator>().list()).await;
        let _: Result<(), KeyError> = send(any::<&Operator>().create("text")).await;
        let _: Result<(), KeyError> = send(any::<&Operator>().prepare_import("text")).await;
        let _: Result<(), KeyError> = send(any::<&Operator>().delete("text")).await;
        let _: Result<(), KeyError> = send(any::<&Operator>().discard("text")).await;
        let _: Result<(), KeyError> = send(any::<&Operator>().forget("text")).await;
        let _: Result<(), KeyError> =
            send(any::<&Operator>().move_key("text", any::<PeerId>(), any::<Option<PeerId>>()))
                .await;
        let _: Result<usize, KeyError> = send(any::<&Operator>().adopt()).await;
    }

    fn other_items() {
        let _: <Market as KeyedGroup>::Key = Market::key_of(any::<&Ctx>());
        let _: u64 = Market::key_of(any::<&mosaik::groups::Lead<Market>>());
        shared::<(Keyed<Market>, Operator)>();
    }
}

mod network {
    use mosaik::{
        BuildError, Builder,
        declare::TopicOptions,
        discovery::{Discovery, EntryError},
        groups::SteerError,
        tickets::{AccessTicket, tdx::*},
    };

    use super::*;

    fields!(TopicOptions {
        reserve_bytes: usize
    });
    variants!(BuildError { EmptyOperatorSecret, Attestation(_), FoundedBy, Signals(_) });

    fn discovery() {
        let _: Result<(), EntryError> =
            any::<&Discovery>().replace_tickets(any::<Vec<AccessTicket>>());
    }

    fn builder() {
        let _: Builder = any::<Builder>().catch_signals(any::<bool>());
        let _: Builder = any::<Builder>().await_restore();
        let _: Builder = any::<Builder>().task_grace(TIME);
        let _: Builder = any::<Builder>().attest(any::<Attester>());
        let _: Builder = any::<Builder>().operator_secret("text");
        let _: Builder = any::<Builder>().founded_by(["text"]);
    }

    async fn network() {
        let _: Result<(), SteerError> = send(any::<&Network>().undrain()).await;
    }
}

mod outbox_operator {
    use mosaik::outbox::{EffectKey, operator::*};

    use super::*;

    fields!(OutboxView {
        name: String,
        is_effect: bool,
        to: Option<String>,
        sent: u64,
        backlog: u64,
        oldest: Option<SystemTime>,
        applied: Option<u64>,
        is_restoring: bool,
        condition: Condition,
    });
    variants!(Condition {
        Open,
        HeldByBackup,
        HeldByRestore,
        Unreachable(_),
        Refused(_),
        Waiting { why: _, proposed: _, later: _, .. },
        Blocked { number: _, panic: _, .. },
    });
    fields!(Message {
        number: u64,
        key: EffectKey,
        sent: SystemTime,
        json: String
    });
    variants!(OperatorError { Group { group: _, error: _, .. }, HoldLost(_), Unfit(_) });

    async fn operator() {
        let _: Operator = Operator::new(any::<&Groups>());
        let _: Operator = any::<Operator>().keys(any::<fn(&str) -> Option<String>>());
        let _: Operator = any::<Operator>().timeout(TIME);
        let _: Result<Vec<OutboxView>, OperatorError> = send(any::<&Operator>().list("text")).await;
        let _: Result<OutboxView, OperatorError> =
            send(any::<&Operator>().get("text", "text")).await;
        let _: Result<Vec<Message>, OperatorError> =
            send(any::<&Operator>().messages("text", "text", 1_u64, 1_u32)).await;
        let _: Result<u64, OperatorError> = send(any::<&Operator>().retry("text", "text")).await;
        let _: Result<(), OperatorError> =
            send(any::<&Operator>().skip("text", "text", 1_u64)).await;
        let _: Result<(), OperatorError> =
            send(any::<&Operator>().skip_through("text", "text", 1_u64)).await;
        let _: Result<(), OperatorError> =
            send(any::<&Operator>().resume("text", "text", 1_u64)).await;
        let _: Result<(), OperatorError> = send(any::<&Operator>().end_restore("text")).await;
        let _: Result<Holds, OperatorError> = send(any::<&Operator>().hold(&["text"])).await;
    }

    async fn holds() {
        let _: Result<(), OperatorError> = send(any::<Holds>().release()).await;
    }
}

mod outboxes {
    use mosaik::outbox::*;

    use super::*;

    fn keyed_outbox() {
        let _: bool =
            any::<&mut KeyedOutbox<u64, Trade>>().send_to(any::<&Ctx>(), 1_u64, any::<Trade>());
        let _: usize = any::<&KeyedOutbox<u64, Trade>>().len_of(any::<&u64>());
        let _: bool = any::<&KeyedOutbox<u64, Trade>>().is_open(any::<&Ctx>());
        let _: usize = any::<&KeyedOutbox<u64, Trade>>().len();
        let _: bool = any::<&KeyedOutbox<u64, Trade>>().is_empty();
        let _: Vec<&Trade> = any::<&KeyedOutbox<u64, Trade>>().iter().collect();
    }

    fn outbox() {
        let _: bool = any::<&mut Outbox<Trade>>().send(any::<&Ctx>(), any::<Trade>());
        let _: bool = any::<&Outbox<Trade>>().is_open(any::<&Ctx>());
        let _: usize = any::<&Outbox<Trade>>().len();
        let _: bool = any::<&Outbox<Trade>>().is_empty();
        let _: Vec<&Trade> = any::<&Outbox<Trade>>().iter().collect();
        let _: OutboxMark = any::<&Outbox<Trade>>().mark();
    }

    fn seen() {
        let _: Option<&u64> = any::<&Seen<u64, u64>>().get(any::<&u64>());
        let _: usize = any::<&Seen<u64, u64>>().len();
        let _: bool = any::<&Seen<u64, u64>>().is_empty();
    }

    fn other_items() {
        let _: Outbox<u64> = any::<Outbox<u8>>().map(u64::from);
        let _: KeyedOutbox<u8, u64> = any::<KeyedOutbox<u8, u8>>().map(u64::from);
        let _: Seen<u64, u32> = any::<Seen<u8, u8>>().map(u64::from, u32::from);
        let _: u128 = EffectKey::from(1_u128).into();
        let _: Destination<Market> = Destination::new(|name, builder| builder.named(name));
        shared::<(Inbox, Outbox<u64>, KeyedOutbox<u64, u64>, Seen<u64, u64>)>();
    }
}

mod services {
    use mosaik::services::*;

    use super::*;

    variants!(CallEnd { Answered, Failed(_, _), Dropped });
    variants!(Cause {
        Unavailable,
        Refused
    });

    fn client_builder() {
        let _: ClientBuilder<Client> = any::<ClientBuilder<Client>>().hook(Audit);
    }

    fn client() {
        let _: Call<Result<Answers<u64>, String>> =
            any::<&Client>().fallible_stream(any::<Method<u64, Result<u64, String>>>(), 1_u64);
    }

    fn call_error() {
        let _: &str = any::<&CallError>().reason();
    }

    fn call_refusal() {
        let _: CallRefusal = CallRefusal::new(1);
        let _: CallRefusal = CallRefusal::unavailable(1);
    }

    fn server_builder() {
        let _: ServerBuilder = any::<ServerBuilder>().max_request(1_usize);
        let _: ServerBuilder = any::<ServerBuilder>().max_hops(1_u32);
        let _: ServerBuilder = any::<ServerBuilder>().handler_timeout(TIME);
        let _: ServerBuilder = any::<ServerBuilder>().hook(Audit);
    }

    fn serving() {
        any::<Serving>().detach();
        any::<&Serving>().pause();
        let _: bool = any::<&Serving>().resume();
    }

    fn call_info() {
        let _: &str = any::<&CallInfo>().service();
        let _: &'static str = any::<&CallInfo>().method();
        let _: Option<PeerId> = any::<&CallInfo>().peer();
        let _: &Metadata = any::<&CallInfo>().metadata();
        let _: &mut Metadata = any::<&mut CallInfo>().metadata_mut();
        let _: Duration = any::<&CallInfo>().elapsed();
        any::<&mut CallInfo>().attach(any::<Trade>());
        let _: Option<&Trade> = any::<&CallInfo>().attached();
    }

    fn method() {
        let _: Method<u64, u64> = any::<Method<u64, u64>>().long_poll();
        let _: Method<u64, u64> = any::<Method<u64, u64>>().deny_unknown_arguments();
        let _: Method<u64, u64> = any::<Method<u64, u64>>().handler_timeout(TIME);
    }

    fn metadata() {
        let _: Metadata = Metadata::new();
        let _: Option<&str> = any::<&Metadata>().get("text");
        any::<&mut Metadata>().insert("text", "text");
        any::<&mut Metadata>().remove("text");
        let _: Vec<(&str, &str)> = any::<&Metadata>().iter().collect();
        let _: bool = any::<&Metadata>().is_empty();
    }

    async fn caller() {
        let _: &Metadata = any::<&Caller>().metadata();
        let _: Option<Arc<Trade>> = any::<&Caller>().attached();
        let _: u32 = any::<&Caller>().hops();
        send(any::<&Caller>().closing()).await;
    }

    fn other_items() {
        let _: usize = MAX_METADATA;
        let _: Client = any::<&Client>()
            .with_metadata("key", "value")
            .with_all_metadata(any::<&Metadata>())
            .on_behalf_of(any::<&Caller>());
        let _: ServerBuilder = any::<ServerBuilder>()
            .refusable_call(any::<Method<u64, u64>>(), async |_, number| Ok(number))
            .refusable_stream(any::<Method<u64, u64>>(), async |_, _| Ok(empty()))
            .fallible_stream(any::<Method<u64, Result<u64, String>>>(), async |_, _| {
                Ok(empty())
            });
    }
}

mod simulator {
    use mosaik::sim::*;

    use super::*;

    fn external() {
        let _: External<Trade> = External::<Trade>::new(any::<&World>(), any::<Trade>());
        any::<&External<Trade>>().set_latency(TIME);
        any::<&External<Trade>>().set_loss(any::<f64>());
    }

    async fn other_items() {
        let _: Result<u64, NoAnswer> = send(any::<&External<u64>>().call(|state| *state)).await;
        let _: u64 = any::<&External<u64>>().with(|state| *state);
        any::<&Host>().try_start(async |_| anyhow::Ok(()));
    }
}

mod streams {
    use mosaik::streams::*;

    use super::*;

    fields!(ShareInfo {
        failing_keys: u64,
        blocked: u64,
        failure: Option<String>,
        is_full_of_failures: bool,
    });

    fn job() {
        let _: Option<u64> = Job::<Trade>::offset(any::<&Job<Trade>>());
    }

    fn other_items() {
        let _ = any::<NamedTopic<Tick>>().reserve_bytes(1);
    }
}

mod testing {
    use mosaik::{groups::Group, testing::*};

    use super::*;

    variants!(LabError {
        Timer { group: _, why: _, .. },
        Outbox { group: _, outbox: _, why: _, .. },
        Snapshot { group: _, why: _, .. },
        Differs { group: _, why: _, .. },
    });

    async fn lab() {
        let _: Lab = Lab::new();
        let _: Lab = Lab::with_seed(1_u64);
        let _: MarketGroup = any::<&Lab>().group::<Market>();
        let _: MarketGroup = any::<&Lab>().key::<Market>(1_u64);
        let _: MarketGroup = any::<&Lab>().named::<Market>("text");
        let _: PeerId = Lab::peer("text");
        let _: PeerId = any::<&Lab>().set_caller(any::<PeerId>());
        let _: SystemTime = any::<&Lab>().time();
        let _: Result<(), LabError> = any::<&Lab>().advance(TIME);
        any::<&Lab>().jump(TIME);
        let _: Market = any::<&Lab>().state(any::<&Group<Market>>());
        let _: Vec<u64> = any::<&Lab>().events(any::<&Group<Market>>());
        let _: Result<(), LabError> = any::<&Lab>().restart();
        let _: Result<(), LabError> = any::<&Lab>().verify();
        let _: Vec<Trade> = any::<&Lab>().messages(any::<&Group<Market>>(), "text");
        let _: Result<usize, LabError> = any::<&Lab>().deliver();
        let _: Result<(), LabError> = any::<&Lab>().deliver_next(any::<&Group<Market>>(), "text");
        let _: Vec<Trade> = any::<&Lab>().published();
        any::<&Lab>().resource(any::<Trade>());
        let _: Result<usize, LabError> = any::<&Lab>().run_effects().await;
        let _: Result<(), LabError> =
            any::<&Lab>().complete(any::<&Group<Market>>(), "text", 1_u64);
    }

    fn other_items() {
        let _: MarketClient = any::<&Lab>().client(any::<&Group<Market>>());
        let _: DepotWriter = any::<&Lab>().store::<Depot>();
        let _ = any::<&Lab>().collection::<Map<u64, u64>>("text");
        let _: Result<u64, GroupError> = any::<&MarketGroup>().total().now();
    }
}

mod tickets {
    use mosaik::tickets::*;

    use super::*;

    variants!(Rejection { Pending });

    fn jwt() {
        let _: Jwt = any::<Jwt>().claim_contains("text", 1);
        let _: Jwt = any::<Jwt>().scope("text");
        let _: Jwt = any::<Jwt>().peer_claim("text");
        let _: Jwt = any::<Jwt>().token_type("text");
    }

    fn jwt_issuer() {
        let _: JwtIssuer = any::<JwtIssuer>().token_type("text");
        let _: JwtIssuer = any::<JwtIssuer>().peer_claim("text");
    }

    async fn jwt_key_set() {
        let _: String = send(any::<&JwtKeySet>().unknown_key()).await;
    }

    fn other_items() {
        let _: Option<SystemTime> = any::<&dyn TicketValidator>().keys_expiry();
    }
}

mod topic_operator {
    use mosaik::topics::{TopicPosition, operator::*};

    use super::*;

    fields!(TopicView {
        topic: String,
        start: TopicPosition,
        end: TopicPosition,
        datums: u64,
        bytes: u64,
        segments: usize,
        lost: Vec<RangeInclusive<u64>>,
        stall: Option<String>,
        limits: TopicLimits,
        consumers: Vec<ConsumerView>,
        shares: Vec<ShareView>,
        schemas: Vec<SchemaView>,
    });
    fields!(TopicLimits {
        retain_millis: u64,
        retain_bytes: u64,
        remember_millis: u64,
        keeps_unread: bool,
    });
    fields!(ConsumerView {
        name: String,
        position: TopicPosition,
        lag: u64
    });
    fields!(ShareView {
        name: String,
        open: u64,
        dead_letters: usize,
        missed: u64,
        is_paused: bool,
    });
    fields!(SchemaView {
        last_offset: u64,
        has_key: bool,
        definition: String
    });
    fields!(MemberView<Trade> {
        peer: PeerId,
        is_voter: bool,
        answer: Option<Trade>,
        error: Option<String>,
    });
    fields!(MemberFiles {
        is_complete: bool,
        missing: usize,
        nowhere: Vec<RangeInclusive<u64>>,
        damaged: u64,
        foreign: usize,
        trouble: Option<String>,
    });
    fields!(FileCheck { sound: usize, bad: Vec<RangeInclusive<u64>> });
    fields!(DeadLetter {
        offset: u64,
        reason: String,
        time_ms: u64,
        value: serde_json::Value
    });
    variants!(Place { Oldest, Latest, After(_), AfterOffset(_), Since(_) });
    variants!(OperatorError { Unavailable(_), InDoubt(_), Refused(_) });

    async fn operator() {
        let _: Operator = Operator::new(any::<&Groups>());
        let _: Operator = any::<Operator>().keys(any::<fn(&str) -> Option<String>>());
        let _: Operator = any::<Operator>().timeout(TIME);
        let _: Result<TopicView, OperatorError> = send(any::<&Operator>().get("text")).await;
        let _: Result<Vec<MemberView<MemberFiles>>, OperatorError> =
            send(any::<&Operator>().members("text")).await;
        let _: Result<Vec<MemberView<FileCheck>>, OperatorError> =
            send(any::<&Operator>().verify("text")).await;
        let _: Result<(), OperatorError> =
            send(any::<&Operator>().set_limits("text", any::<TopicLimits>(), any::<TopicLimits>()))
                .await;
        let _: Result<(), OperatorError> =
            send(any::<&Operator>().forget_consumer("text", "text")).await;
        let _: Result<(), OperatorError> =
            send(any::<&Operator>().forget_share("text", "text")).await;
        let _: Result<TopicPosition, OperatorError> =
            send(any::<&Operator>().locate("text", any::<Place>())).await;
        let _: Result<(), OperatorError> =
            send(any::<&Operator>().seek("text", "text", any::<Place>())).await;
        let _: Result<Vec<DeadLetter>, OperatorError> =
            send(any::<&Operator>().letters("text", "text", 1_u64, 1_usize)).await;
        let _: Result<u64, OperatorError> =
            send(any::<&Operator>().requeue("text", "text", any::<Option<&[u64]>>())).await;
        let _: Result<u64, OperatorError> =
            send(any::<&Operator>().discard("text", "text", any::<Option<&[u64]>>())).await;
        let _: Result<Vec<RangeInclusive<u64>>, OperatorError> =
            send(any::<&Operator>().losses("text")).await;
        let _: Result<Vec<RangeInclusive<u64>>, OperatorError> =
            send(any::<&Operator>().accept_loss("text")).await;
    }
}

mod topics {
    use mosaik::{
        groups::{GroupExplanation, Member, When},
        outbox::OutboxMark,
        streams::Job,
        topics::*,
    };

    use super::*;

    variants!(AppendError { Full(_), Unavailable(_), InDoubt(_), Refused(_), Encode(_), Closed });
    variants!(ReadError {
        Dropped { through: _, .. },
        Lost { through: _, .. },
        Missing { first: _, last: _, .. },
        OtherHistory,
        Unreadable { position: _, why: _, .. },
        Replaced,
        Refused(_),
        Closed,
    });
    variants!(CommitError { Unnamed, NotReceived, Replaced, Unavailable(_) });

    fn topic_builder() {
        let _: TopicBuilder<Trade> = TopicBuilder::<Trade>::new(any::<&Network>());
        let _: TopicBuilder<Trade> = any::<TopicBuilder<Trade>>().named("text");
        let _: TopicBuilder<Trade> = any::<TopicBuilder<Trade>>().retain(TIME);
        let _: TopicBuilder<Trade> = any::<TopicBuilder<Trade>>().retain_bytes(1_u64);
        let _: TopicMember = any::<TopicBuilder<Trade>>().join();
        let _: DurableProducer<Trade> = any::<TopicBuilder<Trade>>().producer();
        let _: DurableConsumer<Trade> = any::<TopicBuilder<Trade>>().consumer();
        let _: DurableConsumerBuilder<Trade> = any::<TopicBuilder<Trade>>().consumer_builder();
    }

    fn topic_member() {
        let _: When = any::<&TopicMember>().when();
        let _: bool = any::<&TopicMember>().is_online();
        let _: Option<PeerId> = any::<&TopicMember>().leader();
        let _: bool = any::<&TopicMember>().is_leader();
        let _: Vec<Member> = any::<&TopicMember>().members();
        let _: GroupExplanation = any::<&TopicMember>().explain();
    }

    async fn topic_when() {
        send(any::<&TopicWhen>().online()).await;
        send(any::<&TopicWhen>().offline()).await;
    }

    fn durable_consumer_builder() {
        let _: DurableConsumerBuilder<Trade> = any::<DurableConsumerBuilder<Trade>>().name("text");
        let _: DurableConsumerBuilder<Trade> =
            any::<DurableConsumerBuilder<Trade>>().resume(any::<TopicPosition>());
        let _: DurableConsumerBuilder<Trade> =
            any::<DurableConsumerBuilder<Trade>>().since(any::<SystemTime>());
        let _: DurableConsumerBuilder<Trade> = any::<DurableConsumerBuilder<Trade>>().latest();
        let _: DurableConsumerBuilder<Trade> =
            any::<DurableConsumerBuilder<Trade>>().after_mark("text", any::<OutboxMark>());
        let _: DurableConsumerBuilder<Trade> = any::<DurableConsumerBuilder<Trade>>().keys([1]);
        let _: DurableWorkerBuilder<Trade> = any::<DurableConsumerBuilder<Trade>>().share("text");
        let _: DurableConsumer<Trade> = any::<DurableConsumerBuilder<Trade>>().build();
    }

    async fn durable_consumer() {
        let _: Result<(Trade, TopicPosition), ReadError> =
            send(any::<&mut DurableConsumer<Trade>>().recv()).await;
        let _: Result<Option<(Trade, TopicPosition)>, ReadError> =
            send(any::<&mut DurableConsumer<Trade>>().recv_stored()).await;
        let _: Result<(), CommitError> =
            send(any::<&DurableConsumer<Trade>>().commit(any::<TopicPosition>())).await;
        let _: bool = any::<&mut DurableConsumer<Trade>>().skip_gap();
        let _: Option<TopicPosition> = any::<&DurableConsumer<Trade>>().position();
        let _: Option<SystemTime> = any::<&DurableConsumer<Trade>>().stored_at();
        let _: Option<u64> = any::<&DurableConsumer<Trade>>().lag();
        let _: TopicWhen = any::<&DurableConsumer<Trade>>().when();
        let _: bool = any::<&DurableConsumer<Trade>>().is_online();
        let _: String = any::<&DurableConsumer<Trade>>().explain();
        let _: &str = any::<&DurableConsumer<Trade>>().topic();
    }

    async fn durable_producer() {
        let _: Result<TopicPosition, AppendError> =
            send(any::<&DurableProducer<Trade>>().send(any::<Trade>())).await;
        let _: Result<TopicPosition, AppendError> =
            send(any::<&DurableProducer<Trade>>().send_once(1, any::<Trade>())).await;
        let _: Result<(), AppendError> =
            send(any::<&DurableProducer<Trade>>().send_all(any::<BoxStream<Trade>>())).await;
        let _: Result<(), AppendError> = send(any::<&DurableProducer<Trade>>().flush()).await;
        let _: When = any::<&DurableProducer<Trade>>().when();
        let _: bool = any::<&DurableProducer<Trade>>().is_online();
        let _: GroupExplanation = any::<&DurableProducer<Trade>>().explain();
        let _: &str = any::<&DurableProducer<Trade>>().topic();
    }

    fn durable_worker_builder() {
        let _: DurableWorkerBuilder<Trade> = any::<DurableWorkerBuilder<Trade>>().prefetch(1_u32);
        let _: DurableWorkerBuilder<Trade> = any::<DurableWorkerBuilder<Trade>>().ack_timeout(TIME);
        let _: DurableWorkerBuilder<Trade> = any::<DurableWorkerBuilder<Trade>>().tries(1_u32);
        let _: DurableWorkerBuilder<Trade> = any::<DurableWorkerBuilder<Trade>>().retry_delay(TIME);
        let _: DurableWorker<Trade> = any::<DurableWorkerBuilder<Trade>>().build();
    }

    async fn durable_worker() {
        let _: Result<Job<Trade>, ReadError> =
            send(any::<&mut DurableWorker<Trade>>().recv()).await;
        send(any::<&mut DurableWorker<Trade>>().drain()).await;
        let _: TopicWhen = any::<&DurableWorker<Trade>>().when();
        let _: bool = any::<&DurableWorker<Trade>>().is_online();
        let _: String = any::<&DurableWorker<Trade>>().explain();
        let _: &str = any::<&DurableWorker<Trade>>().topic();
    }

    fn topic_position() {
        let _: u64 = any::<&TopicPosition>().offset();
    }

    fn other_items() {
        let _: usize = MAX_DATUM;
        let _: Result<TopicPosition, ParsePositionError> = "text".parse();
        let _: TopicBuilder<Trade> = Trade::topic_builder(any())
            .founders(3)
            .member_ticket(any::<Jwt>());
        shared::<(DurableProducer<Trade>, TopicMember, TopicWhen)>();
        send(any::<(DurableConsumer<Trade>, DurableWorker<Trade>)>());
    }
}
