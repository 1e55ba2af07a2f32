//! `mosaik pub` on a durable topic: stores each line of JSON as one message.

use std::{collections::VecDeque, time::Duration};

use anyhow::{Context as _, anyhow, ensure};
use mosaik_base::{
    id::TOPIC_PREFIX,
    rt,
    status::{Outcome, text::escaped},
};

use super::reach::{HEADING, TopicAccess};
use crate::{
    cli::{encoding::Encoding, input::Lines, waiting},
    dynamic::{Batch, DurablePublisher, Input},
    network::Network,
    topics::operator::Queued,
};

/// No input is read while this number of batches awaits acknowledgement.
const WINDOW: usize = 4;

#[derive(Debug, Default, PartialEq, clap::Args)]
#[command(next_help_heading = HEADING)]
pub(in crate::cli) struct Storing {
    #[arg(long, hide = true, value_parser = removed_key_field)]
    key_field: Option<String>,
    /// Key of all messages, as the program displays it
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
    #[command(flatten)]
    access: TopicAccess,
}

fn removed_key_field(_: &str) -> Result<String, &'static str> {
    Err("leave this flag out: the storing nodes compute each key from the field that has `#[key]`")
}

impl Storing {
    pub(in crate::cli) fn is_given(&self) -> bool {
        *self != Self::default()
    }

    pub(in crate::cli) async fn open(
        &self,
        network: &Network,
        topic: &str,
        wait: Option<Duration>,
        timeout: Duration,
    ) -> anyhow::Result<DurablePublisher> {
        let found = self.access.client(network, topic);
        let client = match wait {
            Some(limit) => rt::timeout(limit, found)
                .await
                .map_err(|_| anyhow!("no node that stores `{topic}` was found within {limit:?}"))?,
            None => found.await,
        };
        let client = client?.timeout(timeout);
        let opening = client.durable_publisher(topic);
        let publisher =
            waiting::for_group(network, &format!("{TOPIC_PREFIX}{topic}"), opening).await?;
        let publisher = publisher.map_err(|error| anyhow!(escaped(&error.to_string())))?;
        ensure!(
            self.key.is_none() || publisher.producer.has_key(),
            "the messages of `{topic}` have no keys; the key of its group is given by `--group-key-file`"
        );
        Ok(publisher)
    }

    /// Stores the lines up to the first failure, and no later line.
    pub(in crate::cli) async fn store(
        &self,
        publisher: DurablePublisher,
        encoding: Encoding,
    ) -> anyhow::Result<()> {
        let mut lines = Lines::of_text(encoding);
        let mut window = Window::default();
        let input = loop {
            let has_room = window.batches.len() < WINDOW;
            let batch = tokio::select! {
                biased;
                Some(settled) = window.settle() => {
                    settled?;
                    continue;
                }
                batch = lines.next(), if has_room => batch,
            };
            let Ok(Some(batch)) = batch else {
                break batch.map(drop);
            };
            if let Err(error) = self.queue(&publisher, &batch, &mut window).await {
                let why = escaped(&format!("{error:#}"));
                break Err(anyhow!("line {}: {why}", window.sent + 1));
            }
        };
        while let Some(settled) = window.settle().await {
            settled?;
        }
        input.with_context(|| format!("only the first {} line(s) are stored", window.stored))
    }

    /// Queues the lines up to the first failure.
    async fn queue(
        &self,
        publisher: &DurablePublisher,
        lines: &[String],
        window: &mut Window,
    ) -> anyhow::Result<()> {
        let values = lines.iter().filter(|line| !line.trim().is_empty());
        let inputs: Vec<_> = values.map(Input::json).collect();
        let Batch { datums, failure } = publisher.prepare(&inputs).await;
        let mut datums = datums.into_iter();
        for line in lines {
            if line.trim().is_empty() {
                // A blank line holds no value. It still counts, so that errors give the input's line numbers.
                window.sent += 1;
                continue;
            }
            let Some(mut message) = datums.next() else {
                break;
            };
            ensure!(
                message.key.is_none() || self.key.is_none() || self.key == message.key,
                "a message's `#[key]` differs from `--key`, so the readers of its own key would miss it; leave `--key` out"
            );
            message.key = self.key.clone().or(message.key);
            let queued = publisher
                .producer
                .push(&message, None, window.last.as_ref())?;
            window.push(queued);
        }
        failure.map_or(Ok(()), |failure| Err(failure.into()))
    }
}

#[derive(Default)]
struct Window {
    /// The unacknowledged batches, each with the number of its last line.
    batches: VecDeque<(Queued, u64)>,
    sent: u64,
    stored: u64,
    /// The latest message, without which no later message may be stored.
    last: Option<Queued>,
}

impl Window {
    fn push(&mut self, queued: Queued) {
        self.sent += 1;
        self.batches
            .pop_back_if(|(latest, _)| latest.shares_batch(&queued));
        self.last = Some(queued.clone());
        self.batches.push_back((queued, self.sent));
    }

    /// Waits for the oldest batch, if there is any. Cancel-safe.
    async fn settle(&mut self) -> Option<anyhow::Result<()>> {
        let (queued, last) = self.batches.front()?.clone();
        let Err(error) = queued.stored().await else {
            self.stored = last;
            return self.batches.pop_front().map(|_| Ok(()));
        };
        // Several batches can be in flight, and an outage leaves all of them in doubt. They fail together, so this does not wait.
        let stored = self.stored;
        let mut perhaps = stored;
        for (queued, last) in self.batches.clone() {
            let outcome = queued.stored().await.map_err(|error| error.outcome());
            if outcome != Err(Outcome::DidNotRun) {
                perhaps = last;
            }
        }
        let why = escaped(&error.to_string());
        Some(Err(match perhaps > stored {
            true => anyhow!(
                "the first {stored} line(s) are stored, and perhaps the first {perhaps}: {why}"
            ),
            false => anyhow!("only the first {stored} line(s) are stored: {why}"),
        }))
    }
}
