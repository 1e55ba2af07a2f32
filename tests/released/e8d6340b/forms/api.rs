//! Names the public API that version 0.1.4 adds. This program only has to compile.

#![allow(dead_code, clippy::all)]

use std::{ops::RangeInclusive, path::PathBuf, time::Duration};

use mosaik::{Network, PeerId, collections::Map};
use serde_json::Value;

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

#[mosaik::stream]
struct Tick(u64);

#[mosaik::stream(retain = "1d", join = always)]
struct Trade(u64);

#[mosaik::group(name = "market", per = u64)]
#[derive(Default)]
struct Market(u64);

#[mosaik::group]
impl Market {}

#[mosaik::replicated]
struct Depot {
    stock: Map<u64, u64>,
}

struct Prices;

#[mosaik::service]
impl Prices {
    #[call]
    fn ping(&self) {}
}

mod declare {
    use mosaik::declare::*;

    use super::*;

    variants!(Codec { Automatic, Json });
    variants!(SchemaError { NeedsJson { type_name: _, reason: _, is_searched: _, .. } });
    fields!(TopicOptions { codec: Codec });

    fn samples() {
        add_samples(["text"]);
        add_samples([1_u64]);
        let _: [Sample; 5] = [
            Sample::from('c'),
            Sample::from(b"bytes"),
            Sample::from(any::<&'static [u8]>()),
            Sample::from(-1_i128),
            Sample::from(0.5),
        ];
    }

    fn builders() {
        let _ = any::<mosaik::streams::NamedTopic<Tick>>()
            .codec(Codec::Json)
            .samples(["text"]);
        let _ = any::<mosaik::services::Method<u64, u64>>().codec(Codec::Json);
        let _ = any::<mosaik::services::ClientBuilder<PricesClient>>().samples(["text"]);
        let _ = any::<mosaik::services::ServerBuilder>().samples(["text"]);
    }
}

mod dynamic {
    use mosaik::{
        dynamic::*,
        groups::Cursor,
        services::{Metadata, Outcome},
        streams::{Event, When},
        topics::{CommitError, ReadError, TopicPosition, operator::Place},
    };

    use super::*;

    variants!(ErrorKind {
        NotFound,
        NoMethod,
        Invalid,
        Rejected,
        Conflict,
        Refused,
        Unavailable,
        Outdated,
        Lagged,
        Unreadable,
        Failed,
    });
    variants!(CollectionKind {
        Map,
        SortedMap,
        Set,
        Vec,
        Cell,
        Once,
        PriorityQueue,
        Counter,
        Lock
    });
    fields!(StoredDatum {
        value: Value,
        position: TopicPosition,
        time_ms: u64,
        is_decoded: bool
    });
    fields!(Followed { cursor: Cursor, events: Option<Vec<Value>> });
    fields!(GroupMethod {
        name: String,
        is_command: bool,
        takes: Type,
        returns: Type,
        once: Option<String>,
    });
    fields!(Collection {
        name: String,
        kind: CollectionKind,
        key: Option<Type>,
        value: Option<Type>,
        priority: Option<Type>,
    });
    fields!(Answer {
        value: Value,
        is_err: bool
    });

    fn constructors() {
        let _: Client = Client::new(any::<&Network>());
        let _: JsonSchemas = JsonSchemas::new("text");
        let _: Input = Input::json("text");
        let _: Input = Input::word("text");
        let _: Input = Input::text("text");
        let _: Input = Input::from(any::<Value>());
    }

    async fn client() {
        let _: Client = any::<Client>().key(any::<Option<&str>>());
        let _: Client = any::<Client>().timeout(TIME);
        let _: Client = any::<Client>().readable(true);
        let _: Client = any::<Client>().portable();
        let _: Result<DurablePublisher, Error> =
            send(any::<&Client>().durable_publisher("text")).await;
        let _: Result<DurableSubscriber, Error> = send(any::<&Client>().durable_subscriber(
            "text",
            any::<Place>(),
            any::<&[String]>(),
            any::<Option<&str>>(),
        ))
        .await;
        let _: Result<DurableTopic, Error> = send(any::<&Client>().durable_topic("text")).await;
        let _: Result<Group, Error> = send(any::<&Client>().group("text")).await;
        let _: Result<Vec<Method>, Error> = send(any::<&Client>().methods("text")).await;
        let _: Result<Method, Error> =
            send(any::<&Client>().method("text", "text", any::<Option<PeerId>>())).await;
        let _: Result<Store, Error> = send(any::<&Client>().store("text")).await;
        let _: Result<Publisher, Error> = send(any::<&Client>().publisher("text")).await;
        let _: Subscriber = any::<&Client>().subscriber("text", any::<&[String]>());
        let _: Result<Type, Error> = send(any::<&Client>().datum_type("text")).await;
    }

    async fn durable_topic() {
        let _: DurableSubscriber =
            any::<&DurableTopic>().subscriber(any::<Place>(), any::<&[String]>());
        let _: Result<TopicPosition, Error> =
            send(any::<&DurableTopic>().locate(any::<Place>())).await;
        let _: Option<Type> = any::<&DurableTopic>().datum_type();
        let _: bool = any::<&DurableTopic>().is_current();
    }

    async fn durable_publisher() {
        let _: Type = any::<&DurablePublisher>().datum_type();
        let _: bool = any::<&DurablePublisher>().is_current();
        let _: Value = any::<&DurablePublisher>().describe();
        let _: Result<TopicPosition, Error> =
            send(any::<&DurablePublisher>().send(any::<&Input>())).await;
        let _: Result<TopicPosition, Error> =
            send(any::<&DurablePublisher>().send_once("text", any::<&Input>())).await;
    }

    async fn durable_subscriber() {
        let _: Result<StoredDatum, ReadError> = send(any::<&mut DurableSubscriber>().recv()).await;
        let _: Result<Option<StoredDatum>, ReadError> =
            send(any::<&mut DurableSubscriber>().recv_stored()).await;
        let _: Option<TopicPosition> = any::<&DurableSubscriber>().position();
        let _: bool = any::<&mut DurableSubscriber>().skip_gap();
        let _: Result<(), CommitError> =
            send(any::<&DurableSubscriber>().commit(any::<TopicPosition>())).await;
    }

    fn error() {
        let _: ErrorKind = any::<&Error>().kind();
        let _: Outcome = any::<&Error>().outcome();
    }

    async fn group() {
        let _: Value = any::<&Group>().describe();
        let _: Vec<GroupMethod> = any::<&Group>().list_methods();
        let _: Option<Type> = any::<&Group>().event_type();
        let _: bool = any::<&Group>().is_store();
        let _: bool = any::<&Group>().is_current();
        let _: Result<bool, Error> = any::<&Group>().is_command("text");
        let _: Result<Answer, Error> = send(any::<&Group>().query("text", any::<&[Input]>())).await;
        let _: Result<(Answer, Option<Cursor>), Error> =
            send(any::<&Group>().query_with_cursor("text", any::<&[Input]>())).await;
        let _: Result<Answer, Error> =
            send(any::<&Group>().command("text", any::<&[Input]>())).await;
        let _: Result<Follower, Error> = any::<&Group>().follow(any::<Cursor>());
        let _: Result<Cursor, Error> = send(any::<&Group>().cursor()).await;
        let _: Result<(Value, Cursor), Error> = send(any::<&Group>().state()).await;
        let _: Result<Followed, Error> = send(any::<&mut Follower>().recv()).await;
    }

    async fn method() {
        let _: &str = any::<&Method>().name();
        let _: bool = any::<&Method>().is_idempotent();
        let _: bool = any::<&Method>().is_stream();
        let _: Type = any::<&Method>().takes();
        let _: Type = any::<&Method>().returns();
        let _: Method = any::<Method>().balanced();
        let _: bool = any::<&Method>().is_current();
        let _: Value = any::<&Method>().describe();
        let _: Result<Answers, Error> =
            send(any::<&Method>().call(any::<&[Input]>(), any::<Metadata>())).await;
        let _: Result<Answers, Error> = send(any::<&Method>().call_in_trace(
            any::<&[Input]>(),
            any::<Metadata>(),
            "text",
            "text",
        ))
        .await;
        let _: Result<Option<Answer>, Error> = send(any::<&mut Answers>().recv()).await;
        let _: Result<Value, Value> = any::<Answer>().into_result();
    }

    async fn store() {
        let _: Value = any::<&Store>().describe();
        let _: Result<Vec<String>, Error> = send(any::<&Store>().fields()).await;
        let _: Result<Collection, Error> =
            send(any::<&Store>().collection(any::<Option<&str>>())).await;
        let _: bool = any::<&Store>().is_current();
        let _: Reading = any::<&Store>().read(any::<Option<&str>>(), any::<Option<Input>>());
        let _: Reading = any::<&Store>().watch(any::<Option<&str>>(), any::<Option<Input>>());
        let _: Result<(), Error> =
            send(any::<&Store>().put(any::<Option<&str>>(), any::<&[Input]>())).await;
        let _: Result<bool, Error> =
            send(any::<&Store>().remove(any::<Option<&str>>(), any::<Option<&Input>>())).await;
        let _: Result<Option<Vec<Value>>, Error> = send(any::<&mut Reading>().page()).await;
    }

    fn types() {
        let _: Option<(Type, Type)> = any::<&Type>().results();
        let _: Result<Value, Error> = any::<&mut JsonSchemas>().input(any::<&Type>());
        let _: Result<Value, Error> = any::<&mut JsonSchemas>().output(any::<&Type>());
        let _: Value = any::<&mut JsonSchemas>().define("text", any::<Value>());
        let _: serde_json::Map<String, Value> = any::<JsonSchemas>().into_definitions();
    }

    async fn volatile_topic() {
        let _: Value = any::<&Publisher>().describe();
        let _: When = any::<&Publisher>().when();
        let _: Result<(), Error> = send(any::<&Publisher>().send(any::<&Input>())).await;
        let _: Result<(), Error> = send(any::<&Publisher>().flush()).await;
        let _: When = any::<&Subscriber>().when();
        let _: Result<Event<Value>, Error> = send(any::<&mut Subscriber>().recv()).await;
    }
}

mod groups {
    use mosaik::groups::*;

    use super::*;

    variants!(CompactError { NotFound(_), NoLeader, Refused(_) });
    fields!(Compacted { version: u64, members: Vec<(PeerId, Result<Vec<String>, String>)> });
    fields!(SchemaReport { revision: u32 });
    fields!(Options {
        also_accept_key: Option<String>,
        withdrawn_tickets: Vec<String>,
        retain_exports: Duration,
        retain_exports_bytes: u64,
    });

    async fn groups() {
        let _: Result<Compacted, CompactError> =
            send(any::<&Groups>().compact("text", any::<Option<&str>>())).await;
        let _: Result<Vec<PeerId>, RepairError> = send(any::<&Groups>().repair_and_run_effects(
            "text",
            any::<PeerId>(),
            any::<Option<&str>>(),
        ))
        .await;
        let _: bool = any::<&Compacted>().is_complete();
        let _: bool = any::<&Exporting>().is_contradicted();
        let _: u32 = any::<&Ctx>().revision();
    }

    fn revisions<M: StateMachine>() -> RangeInclusive<u32> {
        M::REVISIONS
    }

    fn builders() {
        let _: GroupBuilder<Market> = Market::group_builder(any())
            .also_accept_key("text")
            .withdraw_ticket("text")
            .samples(["text"])
            .retain_exports(TIME)
            .retain_exports_bytes(1_u64);
        let _ = Map::<u64, u64>::builder(any::<&Network>(), "text")
            .also_accept_key("text")
            .withdraw_ticket("text")
            .samples(["text"]);
    }
}

mod insight {
    use mosaik::insight::*;

    use super::*;

    variants!(Code {
        NodeSilent,
        NodeStarting,
        NodeStopping,
        NodeDraining,
        NodeDrained,
        NodeApart,
        ConditionUnmet,
        AwaitsRestore,
        DoubtfulSetting,
        NotAnnounced,
        HandleRefused,
        RelayFailed,
        TicketExpiry,
        ValidatorExpiry,
        AttestationFailed,
        OperatorSecretDiffers,
        Shortage,
        DiskFailed,
        DiskNearlyFull,
        FileDamaged,
        GroupOffline,
        GroupOpen,
        NoQuorum,
        MemberLags,
        GroupVanished,
        LogUnjoined,
        FoundedTwice,
        VoterMissing,
        TooFewVoters,
        OptionsDiffer,
        AwaitsVote,
        ZoneCrowded,
        ClockWrong,
        ReplicasDiffer,
        ReplicasDiffered,
        CommandsLost,
        VotersUnfenced,
        TokensLow,
        SessionsFilling,
        SnapshotFailed,
        CloneSlow,
        SwitchFailed,
        TaskFailed,
        TimerLoop,
        TimerPanicked,
        KeyPending,
        KeyUnhosted,
        KeyNotErased,
        KeySetAside,
        KeysForeign,
        MoreKeys,
        OutboxHeld,
        OutboxLags,
        OutboxWaits,
        OutboxBlocked,
        OutboxStuck,
        OutboxDown,
        OutboxFull,
        MessagesDropped,
        TableFilling,
        NoCounterpart,
        ConsumerLags,
        NoWorker,
        JobsFail,
        JobsAbandoned,
        DeadLetters,
        TopicFull,
        TopicThrottled,
        TopicKindsDiffer,
        ReaderLags,
        ReaderStalled,
        DatumsMissed,
        SegmentsUnwritable,
        SegmentsMissing,
        SegmentsLost,
        SegmentsForeign,
        NoServer,
        ServerPaused,
        CallsFail,
        ArgumentsUnknown,
        Unknown,
    });
    variants!(DeleteError {
        NotFound,
        Ambiguous(_),
        Key(_),
        Runs(_),
        NoSecret(_),
        Messages(_),
        UnknownMessages(_),
        Unanswered(_),
        Unfinished(_),
    });
    fields!(Deletion {
        charters: Vec<(String, [u8; 16])>,
        nodes: Vec<PeerId>,
        kept: Vec<(PeerId, PathBuf)>,
        skipped: Vec<PeerId>,
        stopped_senders: Vec<String>,
        clients: Vec<PeerId>,
    });
    fields!(Problem { code: Code });
    fields!(Group { sessions: u64 });
    fields!(TopicReader { is_stalled: bool });

    async fn deletion() {
        let _: Result<Deletion, DeleteError> =
            send(any::<&Network>().delete("text", any::<&[PeerId]>())).await;
        let _: Result<Deletion, DeleteError> =
            send(any::<&Network>().plan_deletion("text", any::<&[PeerId]>())).await;
    }
}

mod json {
    use mosaik::json::*;

    use super::*;

    #[derive(serde::Serialize, serde::Deserialize)]
    struct Marked(#[serde(with = "mosaik::json")] Value);

    fn json() {
        let _: Result<Json<Value>, JsonError> = Json::new(any::<&Value>());
        let _: Json<Value> = Json::default();
        let _: Result<Value, JsonError> = any::<&Json<Value>>().get();
        let _: &str = any::<&Json<Value>>().text();
    }
}

mod keyed {
    use mosaik::keyed::*;

    use super::*;

    fields!(Deleted { timers: Vec<(String, usize)> });

    fn options() {
        let _: DeleteOptions = DeleteOptions::default().force().without_export();
    }

    async fn keys() {
        let _: Result<Deleted, KeyError> =
            send(any::<&Keyed<Market>>().delete_with(1_u64, any::<DeleteOptions>())).await;
        let _: Result<Deleted, KeyError> =
            send(any::<&Operator>().delete_with("text", any::<DeleteOptions>())).await;
        let _: Result<bool, KeyError> = send(any::<&Operator>().exists("text")).await;
        let _: Result<(), KeyError> = send(any::<&Operator>().set_balancing(true)).await;
        let _: Result<bool, KeyError> = send(any::<&Operator>().is_balancing()).await;
    }
}

mod network {
    use mosaik::{Builder, ProgramSchemas, SchemaDiff, declare::SchemaError};

    use super::*;

    fn builder() {
        let _: Builder = any::<Builder>().event_memory(1_usize);
        let _: Builder = any::<Builder>().tail_memory(1_usize);
    }

    fn schemas() {
        let _: Result<ProgramSchemas, SchemaError> = any::<ProgramSchemas>().with_group::<Market>();
        let _: Result<ProgramSchemas, SchemaError> = any::<ProgramSchemas>().with_store::<Depot>();
        let _: Result<ProgramSchemas, SchemaError> = any::<ProgramSchemas>().with_stream::<Tick>();
        let _: Result<ProgramSchemas, SchemaError> =
            any::<ProgramSchemas>().with_durable_topic::<Trade>();
        let _: Result<ProgramSchemas, SchemaError> =
            any::<ProgramSchemas>().with_service::<PricesClient>();
        let _: Vec<&'static str> = any::<&ProgramSchemas>().unlisted();
        let _: SchemaDiff = any::<SchemaDiff>().dropping("text");
        let _: SchemaDiff = any::<SchemaDiff>().accepting("text");
    }
}

mod outbox {
    use mosaik::outbox::*;

    use super::*;

    variants!(GivenUp {
        TooManyTries,
        TooOld,
        Skipped,
        UnknownKey
    });

    fn failures() {
        let _: u32 = any::<Try>().number();
        let _: bool = any::<GivenUp>().may_have_happened();
    }

    fn compared() {
        let _: Compared<u8, u32> = Compared::for_any_call(1_u32);
        let _: &u32 = any::<&Compared<u8, u32>>().answer();
        let _: u32 = any::<Compared<u8, u32>>().into_answer();
        let _: Compared<u16, u64> = any::<Compared<u8, u32>>().map(u16::from, u64::from);
    }
}

mod simulator {
    use mosaik::sim::*;

    use super::*;

    fn disk() {
        any::<&Disk>().fail_opens(true);
        any::<&Disk>().fail_opens_after(1_u64);
    }
}

mod testing {
    use mosaik::{groups::Group, testing::*};

    use super::*;

    fn lab() {
        any::<&Lab>().start_at_revision::<Market>(1_u32);
        let _: Result<(), LabError> =
            any::<&Lab>().switch_to_revision(any::<&Group<Market>>(), 2_u32);
        let _: Result<(), LabError> = any::<&Lab>().skip(any::<&Group<Market>>(), "text");
    }
}

mod topics {
    use mosaik::topics::{operator::*, *};

    use super::*;

    fields!(PostponedJobs {
        share: String,
        jobs: u64,
        due_in_millis: u64
    });

    fn builders() {
        let _: TopicBuilder<Trade> = any::<TopicBuilder<Trade>>()
            .queues(["text"])
            .bury_unreadable_after(TIME)
            .also_accept_key("text")
            .withdraw_ticket("text")
            .samples(["text"]);
        let _: DurableConsumerBuilder<Trade> = any::<DurableConsumerBuilder<Trade>>()
            .resume_exactly(any::<TopicPosition>())
            .resume_exactly(any::<Option<TopicPosition>>());
    }

    async fn operator() {
        let _: Result<Vec<PostponedJobs>, OperatorError> =
            send(any::<&Operator>().postponed("text")).await;
        let _: Result<u64, OperatorError> =
            send(any::<&Operator>().bury("text", "text", any::<Option<&[u64]>>())).await;
    }
}
