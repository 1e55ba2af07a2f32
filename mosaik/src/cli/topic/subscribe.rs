//! `mosaik sub` on a durable topic: prints each message as JSON, and commits what it has written.

use std::{cell::Cell, future::poll_fn, time::Duration};

use anyhow::{bail, ensure};
use futures::future::BoxFuture;
use mosaik_base::{id::TOPIC_PREFIX, rt, status::text::escaped};
use serde_json::json;

use super::{
    reach::{HEADING, TopicAccess},
    units::{parse_after, parse_since},
};
use crate::{
    cli::{
        data::Printer,
        output::{Reader, note},
        waiting,
    },
    dynamic::{DurableSubscriber, JsonText, StoredDatum},
    network::Network,
    topics::{
        CommitError, ReadError,
        operator::{Cursor, ERROR_PAUSE, Place},
    },
};

/// How long an interrupted command waits for its last commit.
const LAST_COMMIT: Duration = Duration::from_secs(3);

#[derive(Debug, Default, PartialEq, clap::Args)]
#[command(next_help_heading = HEADING)]
pub(in crate::cli) struct Reading {
    /// Begin at this age or time, such as `2h` or `2026-03-01T08:00:00Z`; by default with the oldest message
    #[arg(long, value_name = "TIME", value_parser = parse_since, group = "start")]
    since: Option<Place>,
    /// Begin after this position or offset
    #[arg(long, value_name = "POSITION", value_parser = parse_after, group = "start")]
    after: Option<Place>,
    /// Begin after the newest message
    #[arg(long, group = "start")]
    latest: bool,
    /// Let the topic keep the position under this name; a known name continues there, whatever start is given
    #[arg(
        id = "consumer",
        long = "name",
        value_name = "NAME",
        conflicts_with = "passive"
    )]
    name: Option<String>,
    /// Print each message in an object with its position and time
    #[arg(long)]
    positions: bool,
    /// Exit after the messages that the topic has now
    #[arg(long)]
    to_end: bool,
    /// Continue after messages that are dropped or lost
    #[arg(long)]
    skip_gaps: bool,
    #[command(flatten)]
    access: TopicAccess,
}

impl Reading {
    pub(in crate::cli) fn is_given(&self) -> bool {
        *self != Self::default()
    }

    pub(in crate::cli) async fn open(
        &self,
        network: &Network,
        topic: &str,
        keys: &[String],
    ) -> anyhow::Result<DurableSubscriber> {
        let place = self.since.or(self.after).unwrap_or(if self.latest {
            Place::Latest
        } else {
            Place::Oldest
        });
        let client = self.access.client(network, topic).await?.readable(true);
        let opening = client.durable_subscriber(topic, place, keys, self.name.as_deref());
        Ok(waiting::for_group(network, &format!("{TOPIC_PREFIX}{topic}"), opening).await??)
    }

    pub(in crate::cli) async fn print(
        &self,
        mut subscriber: DurableSubscriber,
        count: Option<u64>,
        has_keys: bool,
        commits: &Commits,
    ) -> anyhow::Result<()> {
        let mut out = Printer::new(true);
        let mut left = count.unwrap_or(u64::MAX);
        let mut end = u64::MAX;
        loop {
            let cursor = &mut subscriber.cursor;
            let mut has_moved = self.next_page(cursor).await?;
            if has_keys && cursor.layouts.iter().any(|layout| !layout.has_key) {
                note(
                    "warning: messages that were stored without a key are printed despite `--key`",
                );
            }
            if self.to_end && end == u64::MAX {
                end = cursor.end;
            }
            while left > 0
                && let Some(StoredDatum {
                    value,
                    position,
                    time_ms,
                    ..
                }) = subscriber.take(end)?
            {
                out.print(&match self.positions {
                    true => JsonText::object([
                        ("position", json!(position.to_string()).into()),
                        ("time_ms", json!(time_ms).into()),
                        ("value", value),
                    ]),
                    false => value,
                })?;
                left -= 1;
                has_moved = true;
            }
            if out.flush()? == Reader::Gone {
                return Ok(());
            }
            let cursor = &subscriber.cursor;
            let is_done = left == 0
                || cursor.peek().is_some()
                || cursor
                    .position
                    .is_some_and(|position| position.offset() >= end);
            if self.name.is_some() && (has_moved || is_done) {
                commits.commit(cursor).await?;
            }
            if is_done {
                return Ok(());
            }
        }
    }

    /// Returns whether a gap was skipped.
    async fn next_page(&self, cursor: &mut Cursor) -> anyhow::Result<bool> {
        let mut has_skipped = false;
        loop {
            let gap = match poll_fn(|cx| cursor.poll_page(cx)).await {
                Ok(()) => return Ok(has_skipped),
                Err(ReadError::Dropped { through }) => format!(
                    "retention has dropped the messages through offset {}",
                    through.offset()
                ),
                Err(ReadError::Lost { through }) => format!(
                    "the messages through offset {} are lost with their segment",
                    through.offset()
                ),
                Err(error) => bail!(escaped(&error.to_string())),
            };
            ensure!(self.skip_gaps, "{gap}; `--skip-gaps` continues after them");
            note(gap);
            has_skipped = cursor.skip_gap();
        }
    }
}

/// Holds a copy of the commit in flight, which outlives an interruption.
#[derive(Default)]
pub(in crate::cli) struct Commits(Cell<Option<BoxFuture<'static, Result<(), CommitError>>>>);

impl Commits {
    pub(in crate::cli) async fn finish(&self) {
        if let Some(commit) = self.0.take()
            && !matches!(rt::timeout(LAST_COMMIT, commit).await, Ok(Ok(())))
        {
            note("the last position may not be stored, so the next run may repeat messages");
        }
    }

    /// Waits while the topic is offline, as reading does.
    async fn commit(&self, cursor: &Cursor) -> Result<(), CommitError> {
        let position = cursor.position.ok_or(CommitError::NotReceived)?;
        self.0.set(Some(cursor.commit(position)));
        loop {
            match cursor.commit(position).await {
                Err(CommitError::Unavailable(why)) if cursor.access.check_open().is_ok() => {
                    note(format_args!(
                        "waiting to store the position: {}",
                        escaped(&why)
                    ));
                    rt::sleep(ERROR_PAUSE).await;
                }
                result => {
                    self.0.set(None);
                    return result;
                }
            }
        }
    }
}
