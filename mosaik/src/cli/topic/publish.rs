//! `mosaik pub` on a durable topic: stores each line of JSON as one datum.

use std::{collections::VecDeque, future::poll_fn, time::Duration};

use anyhow::{Context as _, anyhow, bail, ensure};
use serde_json::Value;

use super::reach::{HEADING, TopicAccess};
use crate::{
    cli::{encoding::Encoding, input::Lines},
    network::Network,
    rt,
    status::text::escaped,
    topics::{
        AppendError, ReadError,
        operator::{JsonProducer, Operator, Place, Queued, Schemas},
    },
};

/// No input is read while this number of batches awaits acknowledgement.
const WINDOW: usize = 4;

#[derive(Debug, Default, PartialEq, clap::Args)]
#[command(next_help_heading = HEADING)]
pub(in crate::cli) struct Storing {
    /// Field that has `#[key]`, if it is a string, an integer or a boolean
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
    ) -> anyhow::Result<JsonProducer> {
        let found = self.access.operator(network, topic);
        let operator = match wait {
            Some(limit) => rt::timeout(limit, found)
                .await
                .map_err(|_| anyhow!("no node that stores `{topic}` was found within {limit:?}"))?,
            None => found.await,
        };
        let operator = operator?.timeout(timeout);
        let producer = operator.producer(topic).await;
        let producer = producer.map_err(|error| anyhow!(escaped(&error.to_string())))?;
        match (
            producer.has_key(),
            self.key.is_some() || self.key_field.is_some(),
        ) {
            (true, false) => {
                bail!("the datums of `{topic}` have keys: give `--key-field FIELD` or `--key KEY`")
            }
            (false, true) => bail!(
                "the datums of `{topic}` have no keys; the key of its group is given by `--group-key`"
            ),
            _ => {}
        }
        if let Some(field) = &self.key_field {
            let fits = rt::timeout(timeout, self.fits_newest(&operator, topic)).await;
            ensure!(
                fits.map_err(|_| anyhow!("`{topic}` has not answered within {timeout:?}"))??,
                "`{field}` is not the key of the newest datum of `{topic}`: name the field that has `#[key]`, or give `--key KEY`"
            );
        }
        Ok(producer)
    }

    /// Whether a reader finds the newest datum by its `--key-field`. The stored schemas do not name that field.
    async fn fits_newest(&self, operator: &Operator, topic: &str) -> anyhow::Result<bool> {
        let page = async |place, keys: &[String]| {
            let mut cursor = operator.cursor(topic, place, keys, None);
            match poll_fn(|cx| cursor.poll_page(cx)).await {
                Ok(()) => Ok(Some(cursor)),
                Err(ReadError::Dropped { .. } | ReadError::Lost { .. }) => Ok(None),
                Err(error) => Err(anyhow!(escaped(&error.to_string()))),
            }
        };
        let end = page(Place::Latest, &[]).await?.map_or(0, |it| it.end);
        let (place, mut schemas) = (
            Place::AfterOffset(end.saturating_sub(1)),
            Schemas::default(),
        );
        let newest = page(place, &[]).await?.and_then(|mut cursor| {
            schemas.learn(std::mem::take(&mut cursor.layouts));
            let (run, payload) = cursor.peek()?;
            Some(schemas.decode(run.layout, payload?))
        });
        // An unfit field fails with the first line.
        let Some(Ok(Some(key))) = newest.map(|it| self.key_of(&it.to_string())) else {
            return Ok(true);
        };
        Ok(page(place, &[key])
            .await?
            .is_none_or(|it| it.peek().is_some_and(|(run, _)| run.first.offset() == end)))
    }

    /// Stores the lines up to the first failure, and no later line.
    pub(in crate::cli) async fn store(
        &self,
        mut producer: JsonProducer,
        encoding: Encoding,
    ) -> anyhow::Result<()> {
        let (mut lines, mut window) = (Lines::of_text(encoding), Window::default());
        let input = 'input: loop {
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
            for line in batch {
                if line.trim().is_empty() {
                    // A blank line holds no value. It still counts, so that errors give the input's line numbers.
                    window.sent += 1;
                    continue;
                }
                match self
                    .key_of(&line)
                    .and_then(|key| Ok(producer.push(&line, key.as_deref())?))
                {
                    Ok(queued) => window.push(queued),
                    Err(error) => {
                        break 'input Err(anyhow!(
                            "line {}: {}",
                            window.sent + 1,
                            escaped(&format!("{error:#}"))
                        ));
                    }
                }
            }
        };
        while let Some(settled) = window.settle().await {
            settled?;
        }
        input.with_context(|| format!("only the first {} line(s) are stored", window.stored))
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
}

impl Window {
    fn push(&mut self, queued: Queued) {
        self.sent += 1;
        self.batches.pop_back_if(|it| it.0.shares_batch(&queued));
        self.batches.push_back((queued, self.sent));
    }

    /// Waits for the oldest batch, if there is any. Cancel-safe.
    async fn settle(&mut self) -> Option<anyhow::Result<()>> {
        let (queued, last) = self.batches.front()?.clone();
        let Err(error) = queued.stored().await else {
            self.stored = last;
            return self.batches.pop_front().map(|_| Ok(()));
        };
        let (stored, why) = (self.stored, escaped(&error.to_string()));
        Some(Err(match error {
            AppendError::InDoubt(_) | AppendError::Closed => anyhow!(
                "the first {stored} line(s) are stored, and perhaps the first {last}: {why}"
            ),
            _ => anyhow!("only the first {stored} line(s) are stored: {why}"),
        }))
    }
}
