//! Makes the handles of a declared topic.

use std::{any::TypeId, fmt, marker::PhantomData, sync::LazyLock, time::Duration};

use mosaik_base::{
    error_text::ErrorText,
    id::PeerId,
    schema::{Origin, leaf},
};
use mosaik_net::declare::{Draft, GroupDecl, Lag, TopicDecl, TypeCache, once};
use mosaik_streams::Streams;
use serde::{Serialize, de::DeserializeOwned};

use super::{
    consumer::{DurableConsumer, DurableConsumerBuilder},
    hosting,
    producer::DurableProducer,
};
#[cfg(feature = "services")]
use crate::network::SavedLimits;
use crate::{
    groups::{
        Durability, Group, GroupBuilder, GroupExplanation, Groups, Listing, Member, Options,
        Refusal, When, setters,
    },
    network::Network,
    operator::Reach,
    topics::{
        client::{access::Access, codec::Codec},
        machine::GROUP_PREFIX,
        member::check::Checker,
        queue_options::QueueOptions,
        state::{limits::Limits, log::Log},
    },
};

/// The longest name of a durable topic, in bytes. The name of a share is added to it.
const MAX_NAME: usize = 128;

/// A type with `#[mosaik::stream(retain = …)]`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not declared as a durable topic",
    note = "put `#[mosaik::stream(retain = \"…\", join = …)]` on the type"
)]
pub trait DurableTopic: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// The declared `retain` and `remember` in milliseconds, and `retain_bytes`.
    #[doc(hidden)]
    const LIMITS: [Option<u64>; 3];

    #[doc(hidden)]
    const __QUEUES: &'static [&'static str] = &[];

    /// The declared `bury_unreadable_after`, in milliseconds.
    #[doc(hidden)]
    const __BURY_AFTER: Option<u64> = None;

    /// The declared `max_dead_letters`, `max_dead_letter_bytes`, `max_delayed` and `max_delayed_bytes`.
    #[doc(hidden)]
    const __CAPACITIES: [Option<u64>; 4] = [None; 4];

    #[doc(hidden)]
    fn declaration() -> TopicDecl;

    #[doc(hidden)]
    fn group_options() -> Options;
}

/// The options of a durable topic, from its attribute. `Trade::topic_builder(&network)` returns this builder.
///
/// Use it for a name, a key or tickets that are known only at run time. The options of groups apply to the topic's group.
///
/// An `#[outbox(topic)]` always publishes to the topic's declared name. Options that you set here, such
/// as a group secret, apply to the outbox only if its own node stores the topic. Otherwise the outbox
/// uses the declared options.
#[must_use = "call `join`, `producer` or `consumer_builder`"]
pub struct TopicBuilder<T> {
    groups: Groups,
    streams: Streams,
    name: String,
    options: Options,
    limits: Limits,
    queues: QueueOptions,
    datum: PhantomData<fn(T) -> T>,
}

impl<T: DurableTopic> TopicBuilder<T> {
    /// Begins with the declared options. If this node stores the topic already, begins with that member's options.
    pub fn new(network: &Network) -> Self {
        let declaration = T::declaration();
        Self {
            groups: network.groups().clone(),
            streams: network.streams().clone(),
            name: declaration.name.into(),
            options: options_of::<T>(network.groups()),
            limits: declared_limits(&declaration, T::LIMITS),
            queues: QueueOptions::declared(T::__QUEUES, T::__BURY_AFTER, T::__CAPACITIES),
            datum: PhantomData,
        }
    }

    /// Replaces the declared name, with at most 128 bytes.
    pub fn named(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// The time for which messages are kept. Only a member's value counts, and only if it raises the topic's limit.
    pub fn retain(mut self, time: Duration) -> Self {
        self.limits.retain_millis = time.as_millis().try_into().unwrap_or(u64::MAX);
        self
    }

    /// The most bytes that each member keeps, from 64 KiB to the default of 1 TiB. Counts as [`retain`](Self::retain) does.
    pub fn retain_bytes(mut self, bytes: u64) -> Self {
        self.limits.retain_bytes = bytes;
        self
    }

    /// Replaces the declared queues, which exist from the topic's first message on. Only a member's value counts.
    ///
    /// The leader creates each queue once, beginning with the oldest message. If an operator removes a queue, only a worker
    /// that chooses a start creates it again.
    pub fn queues(mut self, names: impl IntoIterator<Item: Into<String>>) -> Self {
        self.queues.names = names.into_iter().map(Into::into).collect();
        self
    }

    /// Makes a job a dead letter once no connected worker could read it for this time. By default, the job waits for a newer worker.
    ///
    /// Only the leader's value counts, and a new leader starts the time again.
    pub fn bury_unreadable_after(mut self, time: Duration) -> Self {
        self.queues.bury_unreadable_after = Some(time);
        self
    }

    /// The number of dead letters at which a queue takes no new jobs. Default 10,000. Only the leader's value counts.
    ///
    /// Dead letters live in the memory of each member. So do the copies that keep postponed jobs from filling the topic,
    /// which may take half as much room again.
    ///
    /// The leader copies such a job once it is older than `retain`, or holds back half of
    /// `retain_bytes`. The job keeps its offset, its tries, its delay and its place in its key. If the
    /// open jobs of the oldest segment don't all fit into that room, the topic fills up.
    pub fn max_dead_letters(mut self, count: u64) -> Self {
        self.queues.letters.count = count;
        self
    }

    /// Like [`max_dead_letters`](Self::max_dead_letters), for the size of their messages. Default 16 MiB.
    pub fn max_dead_letter_bytes(mut self, bytes: u64) -> Self {
        self.queues.letters.bytes = bytes;
        self
    }

    /// The number of waiting messages at which [`send_after`](DurableProducer::send_after) fails. Default 100,000.
    ///
    /// Delayed messages live in the memory of each member. Each producer compares its own value with all that wait in the topic.
    pub fn max_delayed(mut self, count: u64) -> Self {
        self.queues.delayed.count = count;
        self
    }

    /// Like [`max_delayed`](Self::max_delayed), for the size of the messages. Default 64 MiB.
    pub fn max_delayed_bytes(mut self, bytes: u64) -> Self {
        self.queues.delayed.bytes = bytes;
        self
    }

    setters!(without upgrade_after);

    /// Makes this node store the topic, as the option `join` does. The node takes part until it stops.
    pub fn join(self) -> TopicMember {
        let (mut builder, codec) = self.group();
        builder.options.datum.0 = Some(draft::<T>);
        let note = codec.note();
        let group = hosting::join(builder, self.limits, self.queues, Checker::of::<T>(codec));
        TopicMember { group, note }
    }

    /// Creates a producer. Clone it to share its batches. With the declared options, prefer `Trade::producer(&network)`.
    pub fn producer(self) -> DurableProducer<T> {
        let (builder, codec) = self.group();
        DurableProducer::new(connect(builder), codec, self.limits, self.queues.delayed)
    }

    /// Creates a consumer without a name, which begins with the oldest message. With the declared options, prefer
    /// `Trade::consumer(&network)`.
    pub fn consumer(self) -> DurableConsumer<T> {
        self.consumer_builder().build()
    }

    /// Returns the builder of consumers and workers.
    pub fn consumer_builder(self) -> DurableConsumerBuilder<T> {
        let (builder, codec) = self.group();
        DurableConsumerBuilder::new(connect(builder), codec, self.streams)
    }

    fn group(&self) -> (GroupBuilder<Log>, Codec) {
        let builder = group_builder(&self.groups, &self.name, self.options.clone());
        let checked = self.limits.check().and(self.queues.check());
        match checked.and_then(|()| codec_of::<T>()) {
            Ok(codec) => (builder, codec),
            Err(why) => (
                builder.refused(Refusal::BadOptions(why.into())),
                Codec::default(),
            ),
        }
    }
}

impl<T> fmt::Debug for TopicBuilder<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TopicBuilder")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

fn declared_limits(declaration: &TopicDecl, limits: [Option<u64>; 3]) -> Limits {
    let [retain, remember, bytes] = limits;
    let default = Limits::DEFAULT;
    Limits {
        retain_millis: retain.unwrap_or(default.retain_millis),
        retain_bytes: bytes.unwrap_or(default.retain_bytes),
        remember_millis: remember.unwrap_or(default.remember_millis),
        keeps_unread: declaration.options.lag != Lag::DropOldest,
    }
}

/// Describes a topic's group and limits for a file of schemas.
#[cfg(feature = "services")]
pub(crate) fn listing(
    declaration: &TopicDecl,
    limits: [Option<u64>; 3],
    mut options: Options,
) -> (Result<Listing, ErrorText>, SavedLimits) {
    options.durable = Durability::Required;
    let group = Listing::of::<Log>(&format!("{GROUP_PREFIX}{}", declaration.name), options);
    let limits = declared_limits(declaration, limits);
    let saved = SavedLimits {
        retain_millis: limits.retain_millis,
        retain_bytes: limits.retain_bytes,
        remember_millis: limits.remember_millis,
        keeps_unread: limits.keeps_unread,
    };
    (group, saved)
}

/// Describes a topic's group for the option `join`.
pub fn topic_group<T: DurableTopic>() -> GroupDecl {
    static NAMES: LazyLock<TypeCache<&'static str>> = LazyLock::new(TypeCache::default);
    let TopicDecl {
        name,
        type_name,
        type_id,
        location,
        schema,
        ..
    } = T::declaration();
    let name = once(&NAMES, type_id, || &*format!("{GROUP_PREFIX}{name}").leak());
    GroupDecl {
        name,
        type_name,
        type_id,
        location,
        schema,
    }
}

pub(super) fn codec_of<T: DurableTopic>() -> Result<Codec, ErrorText> {
    static FOUND: LazyLock<TypeCache<Result<Codec, ErrorText>>> = LazyLock::new(TypeCache::default);
    once(&FOUND, TypeId::of::<T>(), || {
        Codec::of::<T>(&T::declaration())
    })
}

fn draft<T: DurableTopic>() -> Option<Draft> {
    draft_of(&T::declaration(), Origin::of::<T>(), leaf::rewrite::<T>)
}

/// A type without a schema has no member, and so no description.
fn draft_of(declaration: &TopicDecl, origin: Origin, rewrite: leaf::Rewrite) -> Option<Draft> {
    let schema = declaration.schema.resolve(declaration.name).ok()?;
    Some(Draft::of_topic(
        schema.with_origin(origin).with_rewrite(rewrite),
        &declaration.options,
    ))
}

pub(super) fn options_of<T: DurableTopic>(groups: &Groups) -> Options {
    groups
        .joined_options(topic_group::<T>().name)
        .unwrap_or_else(T::group_options)
}

pub(crate) fn group_builder(groups: &Groups, topic: &str, options: Options) -> GroupBuilder<Log> {
    let why = if !(1..=MAX_NAME).contains(&topic.len()) {
        Some(format!(
            "the name of a durable topic has 1 to {MAX_NAME} bytes"
        ))
    } else {
        (options.durable == Durability::Volatile)
            .then(|| "a durable topic cannot be volatile".into())
    };
    let builder = groups
        .of(format!("{GROUP_PREFIX}{topic}"))
        .options(options)
        .durable(Durability::Required);
    GroupBuilder {
        refused: why.map(Refusal::BadOptions),
        ..builder
    }
}

pub(crate) fn reach_topic(reach: Reach, topic: &str) -> Access {
    connect(group_builder(&reach.groups, topic, reach.options))
}

/// Uses this node's member if its options are the same, and else a client.
fn connect(builder: GroupBuilder<Log>) -> Access {
    let reach = Reach::of(&builder);
    let own = reach.groups.joined_caller(&builder.name, &reach.options);
    let own = own.filter(|_| builder.refused.is_none());
    let caller = own.unwrap_or_else(|| builder.connect().caller());
    Access { reach, caller }
}

/// This node's part in storing a topic. Dropping the handle changes nothing.
#[derive(Clone, Debug)]
pub struct TopicMember {
    group: Group<()>,
    note: Option<&'static str>,
}

impl TopicMember {
    /// Builds conditions that wait for a state of the topic's group.
    pub fn when(&self) -> When {
        self.group.when()
    }

    /// Whether the topic's group can apply commands, as far as this node knows.
    pub fn is_online(&self) -> bool {
        self.group.is_online()
    }

    /// The current leader, as far as this node knows.
    pub fn leader(&self) -> Option<PeerId> {
        self.group.leader()
    }

    /// Whether this node is the leader.
    pub fn is_leader(&self) -> bool {
        self.group.is_leader()
    }

    /// The voters and learners.
    pub fn members(&self) -> Vec<Member> {
        self.group.members()
    }

    /// Describes the topic's group and, if it is not online, what it is waiting for.
    pub fn explain(&self) -> GroupExplanation {
        let mut explanation = self.group.explain();
        explanation.note = self.note;
        explanation
    }
}
