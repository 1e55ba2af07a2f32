//! The text that `explain()` shows for producers and consumers.

use std::fmt;

use mosaik_base::{id::PeerNames, schema::leaf};

use super::{
    consumer::receive_queue::ReceiveQueue,
    facts::{Facts, ProducerFacts},
    info::{ChannelInfo, ChannelState},
    node::Node,
    producer::topic_producer::TopicProducer,
};

/// A report on one producer, consumer or worker, returned by `explain()`.
///
/// If the handle is not online, the first line of the `Display` output gives the reason. The other lines
/// show the handle's channels. The format is meant for humans and may change.
#[derive(Clone, Debug)]
pub struct StreamExplanation(StreamsExplanation);

impl StreamExplanation {
    pub(super) fn of_producer(node: &Node, producer: &TopicProducer) -> Self {
        Self::new(node, Facts::of_producer(node, producer))
    }

    pub(super) fn of_consumer(node: &Node, queue: &ReceiveQueue) -> Self {
        Self::new(node, Facts::of_consumer(node, queue))
    }

    fn new(node: &Node, facts: Facts) -> Self {
        let mut text = StreamsExplanation::new(node, facts);
        // After a shutdown, no other reason matters.
        if node.tasks().is_cancelled() {
            text.waits = vec!["the network is shut down".into()];
        }
        Self(text)
    }
}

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
pub struct StreamsExplanation {
    facts: Facts,
    names: PeerNames,
    /// Why producers and consumers wait.
    pub waits: Vec<String>,
}

impl StreamsExplanation {
    pub(super) fn new(node: &Node, facts: Facts) -> Self {
        let names = node.discovery().names();
        let producers = facts.producers.iter().map(|producer| &producer.waits);
        let consumers = facts.consumers.iter().map(|consumer| &consumer.waits);
        let waits = producers.chain(consumers).flatten();
        let waits = waits.map(|why| names.apply(&why.sentence())).collect();
        Self {
            facts,
            names,
            waits,
        }
    }
}

impl fmt::Display for StreamsExplanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for producer in &self.facts.producers {
            let connected = connected(&producer.channels);
            let state = if producer.is_online {
                format!("online, {connected} consumer(s)")
            } else if producer.is_closing {
                "ended; undelivered messages are kept for a while".into()
            } else {
                format!(
                    "waiting for consumers: has {connected}, needs {}",
                    producer.online_when.max(1)
                )
            };
            writeln!(f, "producer of `{}`: {state}", producer.topic)?;
            if producer.is_json {
                writeln!(f, "  {}", leaf::EXPLAINED)?;
            }
            describe(f, &self.names, &producer.channels, "message(s) behind")?;
            notes(f, producer)?;
        }
        for consumer in &self.facts.consumers {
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
            if consumer.is_json {
                writeln!(f, "  {}", leaf::EXPLAINED)?;
            }
            describe(f, &self.names, &consumer.channels, "byte(s) not read yet")?;
            if let (token, dropped @ 1..) = consumer.fenced {
                writeln!(
                    f,
                    "  has dropped {dropped} message(s) with a fencing token below {token}"
                )?;
            }
        }
        if let Some(reason) = &self.facts.unannounced {
            writeln!(f, "the latest topics are not announced: {reason}")?;
        }
        for refused in &self.facts.refusals {
            let peer = self.names.label(refused.peer);
            let topic = &refused.topic;
            writeln!(f, "refused {peer} on `{topic}`: {}", refused.reason)?;
        }
        Ok(())
    }
}

fn notes(f: &mut fmt::Formatter<'_>, producer: &ProducerFacts) -> fmt::Result {
    if producer.is_fenced {
        writeln!(
            f,
            "  fenced: a producer with a greater token has taken over"
        )?;
    }
    if let keys @ 1.. = producer.dropped_keys {
        writeln!(
            f,
            "  the history is full, and has dropped {keys} key(s); raise `history_bytes`"
        )?;
    }
    for share in &producer.shares {
        let name = &share.name;
        let open = share.open;
        let abandoned = share.abandoned;
        write!(f, "  share `{name}`: {} worker(s)", share.workers)?;
        if share.is_unattended && share.workers > 0 {
            write!(f, ", all stalled")?;
        } else if share.failing_workers > 0 {
            write!(f, ", of which {} fail most jobs", share.failing_workers)?;
        }
        writeln!(f, ", {open} open job(s), {abandoned} abandoned")?;
        if share.is_unattended && share.is_full {
            writeln!(
                f,
                "    is full, and holds the producer back: start a worker, or call `remove_share`"
            )?;
        }
        if let Some(failure) = &share.failure {
            let keys = share.failing_keys;
            let blocked = share.blocked;
            writeln!(
                f,
                "    {keys} key(s) fail, with {blocked} job(s) behind them: {failure}"
            )?;
        }
    }
    Ok(())
}

fn connected(channels: &[ChannelInfo]) -> usize {
    let connected = |channel: &&ChannelInfo| channel.state == ChannelState::Connected;
    channels.iter().filter(connected).count()
}

fn describe(
    f: &mut fmt::Formatter<'_>,
    names: &PeerNames,
    channels: &[ChannelInfo],
    behind: &str,
) -> fmt::Result {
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
        let peer = names.label(channel.peer);
        let messages = channel.datums;
        let lag = channel.lag;
        writeln!(
            f,
            "  {peer}: {state}, {messages} message(s), {lag} {behind}"
        )?;
    }
    Ok(())
}
