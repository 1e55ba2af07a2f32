//! The orders of `mosaik topic`, and the losses that they name first.

use anyhow::{Context as _, ensure};
use clap::{
    Args,
    builder::{PossibleValuesParser, TypedValueParser as _},
};
use mosaik_base::status::suggest;
use serde_json::{Value, json};

use super::{
    show::{limits, line, offsets},
    units::{parse_after, parse_since, parse_size, parse_span, size, span},
};
use crate::{
    cli::output::{self, Output, note, print},
    topics::operator::{ConsumerView, DeadLetter, Operator, Place, ShareView, TopicLimits},
};

#[derive(Debug, Args)]
pub(in crate::cli) struct NewLimits {
    /// How long messages are kept, such as `7d` or `forever`
    #[arg(long, value_name = "TIME", value_parser = parse_span)]
    retain: Option<u64>,
    /// The most bytes that each member keeps, such as `50GiB`
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    retain_bytes: Option<u64>,
    /// How long a key of `send_once` is known
    #[arg(long, value_name = "TIME", value_parser = parse_span)]
    remember: Option<u64>,
    /// Whether retention waits for named consumers and shares
    #[arg(long = "lag", value_name = "POLICY", value_parser = PossibleValuesParser::new(["block", "drop-oldest"]).map(|policy| policy == "block"))]
    keeps_unread: Option<bool>,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(in crate::cli) struct Reader {
    /// Remove this consumer's position
    #[arg(long, value_name = "NAME")]
    consumer: Option<String>,
    /// Remove this share, with its open jobs and dead letters
    #[arg(long, value_name = "NAME")]
    share: Option<String>,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(in crate::cli) struct Target {
    /// Continue at this age or time, such as `2h` or `2026-03-01T08:00:00Z`
    #[arg(long, value_name = "TIME", value_parser = parse_since)]
    since: Option<Place>,
    /// Continue after this position or offset
    #[arg(long, value_name = "POSITION", value_parser = parse_after)]
    after: Option<Place>,
    /// Continue with the oldest message
    #[arg(long)]
    oldest: bool,
    /// Continue after the newest message
    #[arg(long)]
    latest: bool,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct Chosen {
    /// Name of the share
    share: String,
    /// Offsets of the dead letters or jobs, as `letters` and `status` print them
    #[arg(required_unless_present = "all")]
    offsets: Vec<u64>,
    /// Take all dead letters of the share, or for `bury` all its unreadable jobs
    #[arg(long, conflicts_with = "offsets")]
    all: bool,
}

/// The commands on one topic.
pub(super) struct Mender<'a> {
    pub(super) operator: &'a Operator,
    pub(super) topic: String,
    pub(super) json: bool,
    pub(super) yes: bool,
}

impl Mender<'_> {
    pub(super) async fn limits(&self, new: &NewLimits) -> anyhow::Result<()> {
        let view = self.operator.get(&self.topic).await?;
        let from = view.limits;
        let to = TopicLimits {
            retain_millis: new.retain.unwrap_or(from.retain_millis),
            retain_bytes: new.retain_bytes.unwrap_or(from.retain_bytes),
            remember_millis: new.remember.unwrap_or(from.remember_millis),
            keeps_unread: new.keeps_unread.unwrap_or(from.keeps_unread),
        };
        let excess = size(view.bytes.saturating_sub(to.retain_bytes));
        let losses = [
            (to.retain_millis < from.retain_millis).then(|| {
                format!(
                    "drops the messages that are older than {}",
                    span(to.retain_millis)
                )
            }),
            (to.retain_bytes < from.retain_bytes).then(|| {
                format!(
                    "drops the oldest messages beyond {} (now {excess})",
                    size(to.retain_bytes)
                )
            }),
            (to.remember_millis < from.remember_millis).then(|| {
                format!(
                    "forgets the keys of `send_once` after {}",
                    span(to.remember_millis)
                )
            }),
            (from.keeps_unread && !to.keeps_unread).then(|| {
                "lets retention drop messages that consumers and shares still need".into()
            }),
        ];
        let losses: Vec<_> = losses.into_iter().flatten().collect();
        if !losses.is_empty() {
            self.confirm(&losses.join(", and "))?;
        }
        if to != from {
            self.operator.set_limits(&self.topic, from, to).await?;
        }
        self.conclude(&json!(to), &limits(to))
    }

    pub(super) async fn forget(&self, reader: &Reader) -> anyhow::Result<()> {
        let name = reader
            .consumer
            .as_ref()
            .or(reader.share.as_ref())
            .context("give `--consumer` or `--share`")?;
        if reader.consumer.is_some() {
            let ConsumerView { position, lag, .. } = self.consumer(name).await?;
            self.confirm(&format!("removes the position {position} of `{name}`, and lets retention drop its {lag} unread message(s)"))?;
            self.operator.forget_consumer(&self.topic, name).await?;
        } else {
            let share = self.share(name).await?;
            self.confirm(&format!("removes {} open job(s), {} dead letter(s), and the record of the jobs that `{name}` has finished", share.open, share.dead_letters))?;
            self.operator.forget_share(&self.topic, name).await?;
        }
        self.conclude(
            &json!({ "forgotten": name }),
            &format!("`{name}` is forgotten"),
        )
    }

    pub(super) async fn seek(&self, name: &str, target: &Target) -> anyhow::Result<()> {
        let place = match *target {
            Target {
                since: Some(place), ..
            }
            | Target {
                after: Some(place), ..
            } => place,
            Target {
                oldest: true,
                latest: false,
                ..
            } => Place::Oldest,
            _ => Place::Latest,
        };
        let from = self.consumer(name).await?.position;
        let to = self.operator.locate(&self.topic, place).await?;
        let verb = if to > from { "skip" } else { "repeat" };
        let count = to.offset().abs_diff(from.offset());
        self.confirm(&format!(
            "makes `{name}` {verb} {count} message(s), and takes the name from a running consumer"
        ))?;
        self.operator
            .seek(&self.topic, name, Place::After(to))
            .await?;
        self.conclude(
            &json!({ "from": from.to_string(), "to": to.to_string() }),
            &format!(
                "`{name}` has moved from offset {} to {}",
                from.offset(),
                to.offset()
            ),
        )
    }

    pub(super) async fn letters(&self, share: &str, from: u64, limit: usize) -> anyhow::Result<()> {
        let letters = self
            .operator
            .letters(&self.topic, share, from, limit.saturating_add(1))
            .await?;
        print(letters.iter().take(limit).map(|letter| self.letter(letter)))?;
        match letters.get(limit) {
            Some(next) => note(format_args!(
                "`--from {}` prints further letters",
                next.offset
            )),
            None if letters.is_empty() => note(format_args!(
                "the share has no dead letter from offset {from} on"
            )),
            None => {}
        }
        Ok(())
    }

    pub(super) async fn bury(&self, chosen: &Chosen) -> anyhow::Result<()> {
        let offsets = (!chosen.all).then_some(chosen.offsets.as_slice());
        let count = self
            .operator
            .bury(&self.topic, &chosen.share, offsets)
            .await?;
        self.conclude(
            &json!({ "buried": count }),
            &format!("{count} job(s) have become dead letters; if requeued, they run after later jobs of their keys"),
        )
    }

    pub(super) async fn requeue(&self, chosen: &Chosen) -> anyhow::Result<()> {
        let count = self
            .operator
            .requeue(
                &self.topic,
                &chosen.share,
                (!chosen.all).then_some(&chosen.offsets),
            )
            .await?;
        self.conclude(
            &json!({ "requeued": count }),
            &format!("{count} dead letter(s) are queued again"),
        )
    }

    /// Removes only letters that were printed, because the output may be their last copy. Buries a named unreadable job first.
    pub(super) async fn discard(
        &self,
        Chosen {
            share,
            offsets,
            all,
        }: &Chosen,
    ) -> anyhow::Result<()> {
        let list = || self.operator.letters(&self.topic, share, 0, usize::MAX);
        let mut letters = list().await?;
        let mut jobs = offsets.clone();
        jobs.retain(|offset| letters.iter().all(|letter| letter.offset != *offset));
        if let Some(offset) = jobs.first() {
            let lack = format!("the share `{share}` has no dead letter with offset {offset}");
            ensure!(
                self.yes,
                "{lack}; if no worker can read that job, `--yes` removes it for good"
            );
            self.operator
                .bury(&self.topic, share, Some(&jobs))
                .await
                .context(lack)?;
            letters = list().await?;
        }
        letters.retain(|letter| *all || offsets.contains(&letter.offset));
        let found: Vec<_> = letters.iter().map(|letter| letter.offset).collect();
        for letter in &letters {
            self.print_last_copy(&self.letter(letter))?;
        }
        self.confirm(&format!("removes {} dead letter(s) for good", found.len()))?;
        let count = self
            .operator
            .discard(&self.topic, share, Some(&found))
            .await?;
        note(format_args!("{count} dead letter(s) are removed"));
        Ok(())
    }

    pub(super) async fn accept_loss(&self) -> anyhow::Result<()> {
        let lost = match self.yes {
            true => self.operator.accept_loss(&self.topic).await?,
            false => self.operator.losses(&self.topic).await?,
        };
        ensure!(
            !lost.is_empty(),
            "some node has each segment, so nothing is given up; {} looks for unnoticed damage",
            suggest("topic verify {}", &[&self.topic])
        );
        let messages = format!("the messages with {}", offsets(&lost));
        self.confirm(&format!(
            "gives up {messages} and their open jobs for good, even if a file turns up later"
        ))?;
        self.conclude(
            &json!({ "lost": lost }),
            &format!("{messages} are given up"),
        )
    }

    async fn consumer(&self, name: &str) -> anyhow::Result<ConsumerView> {
        let consumers = self.operator.get(&self.topic).await?.consumers;
        consumers
            .into_iter()
            .find(|consumer| consumer.name == name)
            .with_context(|| format!("the topic has no consumer `{name}`"))
    }

    pub(super) async fn share(&self, name: &str) -> anyhow::Result<ShareView> {
        let shares = self.operator.get(&self.topic).await?.shares;
        shares
            .into_iter()
            .find(|share| share.name == name)
            .with_context(|| format!("the topic has no share `{name}`"))
    }

    /// Prints what an order is about to remove. Fails unless somebody reads the output.
    pub(super) fn print_last_copy(&self, line: &str) -> anyhow::Result<()> {
        let mut out = Output::new();
        let readers = [out.line(line.as_bytes())?, out.flush()?];
        ensure!(
            readers == [output::Reader::There; 2],
            "nothing has changed, because standard output is closed"
        );
        Ok(())
    }

    pub(super) fn confirm(&self, loss: &str) -> anyhow::Result<()> {
        ensure!(
            self.yes,
            "this {loss}\nnothing has changed; to confirm, repeat the command with `--yes`, before any `--`"
        );
        Ok(())
    }

    pub(super) fn conclude(&self, value: &Value, text: &str) -> anyhow::Result<()> {
        print([line(self.json, value, text)])
    }

    fn letter(&self, letter: &DeadLetter) -> String {
        line(
            self.json,
            letter,
            &format!(
                "{}  {}  after {} failure(s): {}",
                letter.offset, letter.value, letter.failures, letter.reason
            ),
        )
    }
}
