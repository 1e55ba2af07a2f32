//! The subcommands of `mosaik topic` for single jobs, whole queues and delayed messages.

use anyhow::{Context as _, ensure};
use clap::{
    Args,
    builder::{PossibleValuesParser, TypedValueParser as _},
};
use mosaik_base::{rt, status::suggest};
use serde_json::json;

use super::{mend::Mender, show::line};
use crate::{
    cli::output::{note, print},
    topics::{
        DelayedId, ParseDelayedIdError,
        operator::{DelayedMessage, JobState, OpenJob, QueueOutcome},
    },
};

const STATES: [JobState; 5] = [
    JobState::Waiting,
    JobState::Held,
    JobState::Postponed,
    JobState::Blocked,
    JobState::Unreadable,
];

#[derive(Debug, Args)]
pub(in crate::cli) struct JobFilter {
    /// Name of the share
    share: String,
    /// Print only the job with this offset, and fail unless it is open
    #[arg(conflicts_with_all = ["state", "from", "limit"])]
    offset: Option<u64>,
    /// Print only the jobs in this state
    #[arg(long, value_parser = PossibleValuesParser::new(STATES.map(JobState::name)).try_map(parse_state))]
    state: Option<JobState>,
    /// Begin at this offset
    #[arg(long, value_name = "OFFSET", default_value_t = 1)]
    from: u64,
    /// The most jobs to print
    #[arg(long, value_name = "COUNT", default_value_t = 100)]
    limit: usize,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct ChosenJobs {
    /// Name of the share
    share: String,
    /// Offsets of the jobs, as `jobs` prints them
    #[arg(required = true)]
    offsets: Vec<u64>,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct DelayedFilter {
    /// Print only the message with this id or `key:KEY`, and fail unless it still waits
    #[arg(conflicts_with = "limit", value_parser = parse_id)]
    id: Option<DelayedId>,
    /// The most messages to print
    #[arg(long, value_name = "COUNT", default_value_t = 100)]
    limit: usize,
}

impl Mender<'_> {
    pub(super) async fn jobs(&self, filter: &JobFilter) -> anyhow::Result<()> {
        let JobFilter {
            ref share,
            state,
            from,
            limit,
            ..
        } = *filter;
        if let Some(offset) = filter.offset {
            return print([self.job_line(&self.open_job(share, offset).await?)]);
        }
        let listed = self
            .operator
            .jobs(&self.topic, share, state, from, limit.saturating_add(1));
        let jobs = listed.await?;
        print(jobs.iter().take(limit).map(|job| self.job_line(job)))?;
        match jobs.get(limit) {
            Some(next) => note(format_args!("`--from {}` prints further jobs", next.offset)),
            None if jobs.is_empty() => {
                let state = state.map_or("open", JobState::name);
                note(format_args!(
                    "the share has no {state} job from offset {from} on"
                ));
            }
            None => {}
        }
        Ok(())
    }

    pub(super) async fn run_jobs(&self, chosen: &ChosenJobs) -> anyhow::Result<()> {
        let ChosenJobs { share, offsets } = chosen;
        let count = self.operator.run_jobs(&self.topic, share, offsets).await?;
        self.conclude(
            &json!({ "due": count }),
            &format!("{count} postponed job(s) are due now; each still waits for the earlier jobs of its key"),
        )
    }

    pub(super) async fn cancel_jobs(
        &self,
        chosen: &ChosenJobs,
        discards: bool,
    ) -> anyhow::Result<()> {
        let ChosenJobs { share, offsets } = chosen;
        if !discards {
            let count = self
                .operator
                .cancel_jobs(&self.topic, share, offsets)
                .await?;
            let text = format!("{count} job(s) are cancelled, and have become dead letters");
            return self.conclude(&json!({ "cancelled": count }), &text);
        }
        for offset in offsets {
            self.print_last_copy(&self.job_line(&self.open_job(share, *offset).await?))?;
        }
        self.confirm(&format!("removes {} job(s) for good", offsets.len()))?;
        let count = self
            .operator
            .discard_jobs(&self.topic, share, offsets)
            .await?;
        note(format_args!("{count} job(s) are removed"));
        Ok(())
    }

    pub(super) async fn pause(&self, share: &str) -> anyhow::Result<()> {
        let QueueOutcome { held, .. } = self.operator.pause(&self.topic, share).await?;
        self.conclude(
            &json!({ "paused": share, "held": held }),
            &format!("`{share}` is paused; its workers still have {held} job(s)"),
        )
    }

    pub(super) async fn resume(&self, share: &str) -> anyhow::Result<()> {
        self.operator.resume(&self.topic, share).await?;
        let has_too_many_letters = self.share(share).await?.is_paused;
        let mut text = format!("`{share}` is resumed");
        if has_too_many_letters {
            text = format!(
                "no operator pauses `{share}` now, but it starts no new jobs until you requeue or discard dead letters"
            );
        }
        self.conclude(
            &json!({ "resumed": share, "is_paused": has_too_many_letters }),
            &text,
        )
    }

    pub(super) async fn purge(&self, share: &str) -> anyhow::Result<()> {
        let open = self.share(share).await?.open;
        self.confirm(&format!(
            "removes all open jobs of `{share}` for good (now {open})"
        ))?;
        let QueueOutcome { jobs, held, .. } = self.operator.purge(&self.topic, share).await?;
        self.conclude(
            &json!({ "purged": jobs, "held": held }),
            &format!(
                "{jobs} job(s) are removed; workers still have {held} job(s), and may finish them"
            ),
        )
    }

    pub(super) async fn delayed(&self, filter: &DelayedFilter) -> anyhow::Result<()> {
        if let Some(id) = filter.id {
            return print([self.delayed_line(&self.waiting(id).await?)]);
        }
        let limit = filter.limit;
        let messages = self
            .operator
            .delayed(&self.topic, limit.saturating_add(1))
            .await?;
        print(
            messages
                .iter()
                .take(limit)
                .map(|message| self.delayed_line(message)),
        )?;
        if messages.len() > limit {
            note("a greater `--limit` prints further messages");
        } else if messages.is_empty() {
            note("the topic has no delayed message");
        }
        Ok(())
    }

    pub(super) async fn run_delayed(&self, id: DelayedId) -> anyhow::Result<()> {
        ensure!(
            self.operator.run_delayed(&self.topic, id).await?,
            not_waiting(id)
        );
        self.conclude(
            &json!({ "due": id.to_string() }),
            &format!("{id} is due now"),
        )
    }

    pub(super) async fn cancel_delayed(&self, id: DelayedId) -> anyhow::Result<()> {
        self.print_last_copy(&self.delayed_line(&self.waiting(id).await?))?;
        self.confirm("removes the message for good")?;
        ensure!(
            self.operator.cancel_delayed(&self.topic, id).await?,
            not_waiting(id)
        );
        note(format_args!("{id} is cancelled"));
        Ok(())
    }

    async fn open_job(&self, share: &str, offset: u64) -> anyhow::Result<OpenJob> {
        let job = self.operator.job(&self.topic, share, offset).await?;
        job.with_context(|| {
            let letters = suggest("topic letters {} {}", &[&self.topic, share]);
            format!("the share `{share}` has no open job with offset {offset}; {letters} lists its dead letters")
        })
    }

    async fn waiting(&self, id: DelayedId) -> anyhow::Result<DelayedMessage> {
        let message = self.operator.delayed_message(&self.topic, id).await?;
        message.with_context(|| not_waiting(id))
    }

    fn job_line(&self, job: &OpenJob) -> String {
        let value = job.value.as_ref().map(ToString::to_string);
        let value = value.unwrap_or_else(|| "(no member serves its segment)".into());
        let mut text = format!("{}  {value}  {}", job.offset, job.state.name());
        if job.due_in_millis > 0 {
            text += &format!(" for {} s", job.due_in_millis.div_ceil(1000));
        }
        if job.failures > 0 {
            text += &format!(", after {} failure(s)", job.failures);
        }
        text.extend(job.error.as_ref().map(|error| format!(": {error}")));
        line(self.json, job, &text)
    }

    fn delayed_line(&self, message: &DelayedMessage) -> String {
        let DelayedMessage {
            id, value, due_ms, ..
        } = message;
        let time = match due_ms.saturating_sub(rt::unix_millis()) {
            0 => "due".into(),
            rest => format!("due in {} s", rest.div_ceil(1000)),
        };
        line(self.json, message, &format!("{id}  {value}  {time}"))
    }
}

/// Accepts an id, or `key:` and the idempotency key with which the message was sent.
pub(super) fn parse_id(text: &str) -> Result<DelayedId, ParseDelayedIdError> {
    match text.strip_prefix("key:") {
        Some(key) => Ok(DelayedId::of_key(key)),
        None => text.parse(),
    }
}

fn parse_state(name: String) -> Result<JobState, &'static str> {
    let state = STATES.into_iter().find(|state| state.name() == name);
    state.ok_or("there is no such state")
}

fn not_waiting(id: DelayedId) -> String {
    format!("no delayed message waits under the id {id}; it may have been appended or cancelled")
}
