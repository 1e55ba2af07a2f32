//! `mosaik pub` on a durable topic: stores each line of JSON as one datum.

use std::{collections::VecDeque, future::poll_fn, time::Duration};

use anyhow::{Context as _, anyhow, bail, ensure};
use serde_json::Value;

use super::reach::{HEADING, TopicAccess};
use crate::{
    cli::{encoding::Encoding, input::Lines, output::note, waiting},
    dynamic::{Batch, DurablePublisher, Input},
    id::TOPIC_PREFIX,
    network::Network,
    rt,
    status::text::escaped,
    topics::{
        AppendError, ReadError,
        operator::{Operator, Place, Queued, Schemas},
    },
};

/// No input is read while this number of batches awaits acknowledgement.
const WINDOW: usize = 4;

#[derive(Debug, Default, PartialEq, clap::Args)]
#[command(next_help_heading = HEADING)]
pub(in crate::cli) struct Storing {
    /// Field that has `#[key]`, if it is a string, an integer or a boolean; needed only if the storing nodes cannot compute keys
    #[arg(long, value_name = "FIELD")]
    key_field: Option<String>,
    /// Key of all datums, as the program displays it
    #[arg(long, value_name = "KEY", conflicts_with = "key_field")]
    key: Option<String>,
    #[command(flatten)]
    access: TopicAccess,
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
        let opening = client.any_durable_publisher(topic);
        let publisher =
            waiting::for_group(network, &format!("{TOPIC_PREFIX}{topic}"), opening).await?;
        let publisher = publisher.map_err(|error| anyhow!(escaped(&error.to_string())))?;
        let producer = &publisher.producer;
        match (
            producer.has_key(),
            self.key.is_some() || self.key_field.is_some(),
        ) {
            (true, false) if !producer.is_checked => {
                bail!("the datums of `{topic}` have keys: give `--key-field FIELD` or `--key KEY`")
            }
            (false, true) => bail!(
                "the datums of `{topic}` have no keys; the key of its group is given by `--group-key`"
            ),
            _ => {}
        }
        if let Some(field) = &self.key_field {
            let operator = client.operator(topic)?;
            let fits = rt::timeout(timeout, self.fits_newest(&operator, topic)).await;
            ensure!(
                fits.map_err(|_| anyhow!("`{topic}` has not answered within {timeout:?}"))??,
                "`{field}` is not the key of the newest datum of `{topic}`: name the field that has `#[key]`, or give `--key KEY`"
            );
        }
        if !producer.is_checked {
            note(
                "warning: the storing nodes need an update to check datums; a value that the type rejects will stop its consumers",
            );
        }
        Ok(publisher)
    }

    /// Whether a reader finds the newest datum by its `--key-field`. The stored schemas do not name that field.
    async fn fits_newest(&self, operator: &Operator, topic: &str) -> anyhow::Result<bool> {
        let page = async |place, keys: &[String]| {
            let mut cursor = operator.open(topic).cursor(place, keys, None);
            match poll_fn(|cx| cursor.poll_page(cx)).await {
                Ok(()) => Ok(Some(cursor)),
                Err(ReadError::Dropped { .. } | ReadError::Lost { .. }) => Ok(None),
                Err(error) => Err(anyhow!(escaped(&error.to_string()))),
            }
        };
        let end = page(Place::Latest, &[])
            .await?
            .map_or(0, |cursor| cursor.end);
        let place = Place::AfterOffset(end.saturating_sub(1));
        let mut schemas = Schemas::default();
        let newest = page(place, &[]).await?.and_then(|mut cursor| {
            schemas.learn(std::mem::take(&mut cursor.layouts));
            let (run, payload) = cursor.peek()?;
            Some(schemas.decode(run.layout, payload?))
        });
        // An unfit field fails with the first line.
        let Some(Ok(Some(key))) = newest.map(|newest| self.key_of(&newest.to_string())) else {
            return Ok(true);
        };
        Ok(page(place, &[key]).await?.is_none_or(|cursor| {
            cursor
                .peek()
                .is_some_and(|(run, _)| run.first.offset() == end)
        }))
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
            let given = self.key_of(line)?;
            let Some(mut datum) = datums.next() else {
                break;
            };
            let differs = datum.key.is_some() && given.is_some() && given != datum.key;
            if differs && !std::mem::replace(&mut window.has_warned, true) {
                note(match self.key {
                    Some(_) => {
                        "warning: a datum's `#[key]` differs from `--key`, so the readers of its own key miss it; leave `--key` out"
                    }
                    None => {
                        "warning: a datum's `#[key]` differs from the text of `--key-field`, and takes its place"
                    }
                });
            }
            datum.key = self.key.clone().or(datum.key).or(given);
            let queued = publisher
                .producer
                .push(&datum, None, window.last.as_ref())?;
            window.push(queued);
        }
        failure.map_or(Ok(()), |failure| Err(failure.into()))
    }

    fn key_of(&self, line: &str) -> anyhow::Result<Option<String>> {
        let Some(field) = &self.key_field else {
            return Ok(self.key.clone());
        };
        let datum: Value = serde_json::from_str(line).context("it is not JSON")?;
        let key = &datum[field];
        ensure!(
            key.is_string() || key.is_boolean() || key.is_i64() || key.is_u64(),
            "the key `{field}` must be a string, a boolean or an integer of up to 64 bits"
        );
        Ok(Some(
            key.as_str().map_or_else(|| key.to_string(), str::to_owned),
        ))
    }
}

#[derive(Default)]
struct Window {
    /// The unacknowledged batches, each with the number of its last line.
    batches: VecDeque<(Queued, u64)>,
    sent: u64,
    stored: u64,
    /// The latest datum, without which no later datum may be stored.
    last: Option<Queued>,
    has_warned: bool,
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
        let stored = self.stored;
        let why = escaped(&error.to_string());
        Some(Err(match error {
            AppendError::InDoubt(_) | AppendError::Closed => anyhow!(
                "the first {stored} line(s) are stored, and perhaps the first {last}: {why}"
            ),
            _ => anyhow!("only the first {stored} line(s) are stored: {why}"),
        }))
    }
}
