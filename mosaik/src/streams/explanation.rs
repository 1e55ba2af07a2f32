//! The text that `explain()` shows for producers and consumers.

use std::{fmt, sync::Arc};

use super::{
    consumer::receive_queue::ReceiveQueue,
    info::{ChannelInfo, ChannelState, ShareInfo},
    producer::topic_producer::TopicProducer,
};
use crate::{id::PeerId, status::Obstacle};

/// A report on one producer, consumer or worker, returned by `explain()`.
///
/// If the handle is not online, the first line of the `Display` output gives the reason. The other lines
/// show the handle's channels. The format is meant for humans and may change.
#[derive(Clone, Debug)]
pub struct StreamExplanation(pub(super) StreamsStatus);

impl fmt::Display for StreamExplanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for why in &self.0.waits {
            writeln!(f, "{why}")?;
        }
        self.0.fmt(f)
    }
}

/// The state of all producers and consumers of a node.
#[derive(Clone, Debug)]
pub(crate) struct StreamsStatus {
    producers: Vec<ProducerStatus>,
    consumers: Vec<ConsumerStatus>,
    refusals: Vec<Refused>,
    unannounced: Option<String>,
    /// Why producers and consumers wait.
    pub(crate) waits: Vec<String>,
}

#[derive(Clone, Debug)]
struct ProducerStatus {
    topic: String,
    online_when: usize,
    online: bool,
    ended: bool,
    is_fenced: bool,
    dropped_keys: u64,
    shares: Vec<ShareInfo>,
    unchecked: Option<String>,
    channels: Vec<ChannelInfo>,
}

#[derive(Clone, Debug)]
struct ConsumerStatus {
    topic: String,
    share: Option<String>,
    is_closed: bool,
    /// The greatest known fencing token, and the number of datums that were dropped for a smaller one.
    fenced: (u64, u64),
    unchecked: Option<String>,
    channels: Vec<ChannelInfo>,
}

/// A subscription that this node refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refused {
    pub(crate) peer: PeerId,
    pub(crate) topic: String,
    pub(crate) reason: String,
    pub(crate) obstacle: Obstacle,
}

impl StreamsStatus {
    pub(super) fn new(
        topic_producers: &[Arc<TopicProducer>],
        receive_queues: &[Arc<ReceiveQueue>],
        refusals: Vec<Refused>,
        unannounced: Option<String>,
        waits: Vec<String>,
    ) -> Self {
        let producer = |topic_producer: &Arc<TopicProducer>| {
            // The producer publishes its status under its lock. Release the status borrow before
            // taking that lock.
            let online = topic_producer.status().borrow().online;
            let shares = topic_producer.state().shares.infos();
            let dropped_keys = topic_producer.state().dropped_keys();
            ProducerStatus {
                shares,
                dropped_keys,
                is_fenced: topic_producer.is_fenced(),
                topic: topic_producer.topic().name.clone(),
                online_when: topic_producer.topic().options.online_when,
                online,
                ended: topic_producer.is_closing(),
                unchecked: topic_producer
                    .topic()
                    .unchecked
                    .as_ref()
                    .map(ToString::to_string),
                channels: topic_producer.channels(),
            }
        };
        let consumer = |receive_queue: &Arc<ReceiveQueue>| ConsumerStatus {
            topic: receive_queue.topic().name.clone(),
            share: receive_queue.share().map(Into::into),
            is_closed: receive_queue.is_closed(),
            fenced: (receive_queue.fence(), receive_queue.fenced()),
            unchecked: receive_queue
                .topic()
                .unchecked
                .as_ref()
                .map(ToString::to_string),
            channels: receive_queue.channels(),
        };
        Self {
            producers: topic_producers.iter().map(producer).collect(),
            consumers: receive_queues.iter().map(consumer).collect(),
            refusals,
            unannounced,
            waits,
        }
    }
}

impl fmt::Display for StreamsStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for producer in &self.producers {
            let connected = connected(&producer.channels);
            let state = if producer.online {
                format!("online, {connected} consumer(s)")
            } else if producer.ended {
                "ended; undelivered datums are kept for a while".into()
            } else {
                format!(
                    "waiting for consumers: has {connected}, needs {}",
                    producer.online_when.max(1)
                )
            };
            writeln!(f, "producer of `{}`: {state}", producer.topic)?;
            describe(
                f,
                producer.unchecked.as_ref(),
                &producer.channels,
                "datum(s) behind",
            )?;
            producer.notes(f)?;
        }
        for consumer in &self.consumers {
            let connected = connected(&consumer.channels);
            let state = match (connected, consumer.channels.len()) {
                _ if consumer.is_closed => "ended".into(),
                (0, 0) => "waiting for a producer: no live peer announces the topic".into(),
                (0, known) => format!("waiting for a producer: {known} known, none connected"),
                (connected, _) => format!("online, {connected} producer(s)"),
            };
            writeln!(f, "consumer of `{}`: {state}", consumer.topic)?;
            if let Some(share) = &consumer.share {
                writeln!(f, "  works in share `{share}`")?;
            }
            describe(
                f,
                consumer.unchecked.as_ref(),
                &consumer.channels,
                "byte(s) not read yet",
            )?;
            if let (token, dropped @ 1..) = consumer.fenced {
                writeln!(
                    f,
                    "  has dropped {dropped} datum(s) with a fencing token below {token}"
                )?;
            }
        }
        if let Some(reason) = &self.unannounced {
            writeln!(f, "the latest topics are not announced: {reason}")?;
        }
        for refused in &self.refusals {
            let (topic, peer, reason) = (&refused.topic, refused.peer.short(), &refused.reason);
            writeln!(f, "refused {peer} on `{topic}`: {reason}")?;
        }
        Ok(())
    }
}

impl ProducerStatus {
    fn notes(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_fenced {
            writeln!(
                f,
                "  fenced: a producer with a greater token has taken over"
            )?;
        }
        if let keys @ 1.. = self.dropped_keys {
            writeln!(
                f,
                "  the history is full, and has dropped {keys} key(s); raise `history_bytes`"
            )?;
        }
        for share in &self.shares {
            let (name, open, abandoned) = (&share.name, share.open, share.abandoned);
            write!(f, "  share `{name}`: {} worker(s)", share.workers)?;
            if share.is_unattended && share.workers > 0 {
                write!(f, ", all stalled")?;
            } else if share.failing_workers > 0 {
                write!(f, ", of which {} fail most jobs", share.failing_workers)?;
            }
            writeln!(f, ", {open} open job(s), {abandoned} abandoned")?;
        }
        Ok(())
    }
}

fn connected(channels: &[ChannelInfo]) -> usize {
    let connected = |channel: &&ChannelInfo| channel.state == ChannelState::Connected;
    channels.iter().filter(connected).count()
}

fn describe(
    f: &mut fmt::Formatter<'_>,
    unchecked: Option<&String>,
    channels: &[ChannelInfo],
    behind: &str,
) -> fmt::Result {
    if let Some(reason) = unchecked {
        writeln!(f, "  unchecked: {reason}")?;
    }
    for channel in channels {
        let state = match &channel.state {
            ChannelState::Connecting => "connecting".into(),
            ChannelState::Connected => "connected".into(),
            ChannelState::Reconnecting => "lost, reconnecting".into(),
            ChannelState::Cut => {
                "cut: stalled for too long; its position is kept for a while".into()
            }
            ChannelState::Refused(reason) => format!("refused: {reason}"),
        };
        let (peer, datums, lag) = (channel.peer.short(), channel.datums, channel.lag);
        writeln!(f, "  {peer}: {state}, {datums} datum(s), {lag} {behind}")?;
    }
    Ok(())
}
