//! `mosaik outbox show`, `retry`, `skip` and `resume`.

use std::time::UNIX_EPOCH;

use anyhow::{Context as _, bail, ensure};
use mosaik_base::status::{suggest, text::escaped};
use serde_json::{Value, json};

use crate::{
    cli::output::{note, print},
    groups::{GroupError, Refusal},
    outbox::operator::{Condition, Message, Operator, OperatorError, OutboxView},
};

/// The number of messages that are fetched at a time.
const PAGE: u32 = 1000;

/// The commands on one outbox.
pub(super) struct Mender<'a> {
    pub(super) operator: &'a Operator,
    pub(super) group: &'a str,
    pub(super) outbox: &'a str,
    pub(super) json: bool,
}

impl Mender<'_> {
    pub(super) async fn show(&self, from: u64, limit: u32) -> anyhow::Result<()> {
        let messages = self
            .operator
            .messages(self.group, self.outbox, from, limit.saturating_add(1))
            .await?;
        print(
            messages
                .iter()
                .take(limit as usize)
                .map(|message| self.line(message)),
        )?;
        match messages.get(limit as usize) {
            Some(next) => note(format_args!(
                "`--from {}` prints further messages",
                next.number
            )),
            None if messages.is_empty() => {
                note(format_args!("the outbox holds no message from {from} on"))
            }
            None => {}
        }
        Ok(())
    }

    pub(super) async fn retry(&self) -> anyhow::Result<()> {
        let number = self.operator.retry(self.group, self.outbox).await?;
        self.conclude(
            &json!({ "retried": number }),
            &format!("message {number} runs again; `mosaik outbox list` shows the result"),
        )
    }

    pub(super) async fn skip(&self, number: u64, through: bool) -> anyhow::Result<()> {
        let found = self
            .operator
            .messages(self.group, self.outbox, number, 1)
            .await?;
        let message = found.first().filter(|message| message.number == number);
        let message = message
            .with_context(|| format!("the outbox `{}` holds no message {number}", self.outbox))?;
        if through {
            return self.skip_through(number).await;
        }
        // The output comes first, because it may be the last copy of the message.
        print([self.line(message)])?;
        self.operator.skip(self.group, self.outbox, number).await?;
        note(format_args!("message {number} is given up"));
        Ok(())
    }

    async fn skip_through(&self, last: u64) -> anyhow::Result<()> {
        let mut from = 1;
        while from <= last {
            let page = self
                .operator
                .messages(self.group, self.outbox, from, PAGE)
                .await?;
            print(
                page.iter()
                    .filter(|message| message.number <= last)
                    .map(|message| self.line(message)),
            )?;
            let Some(end) = page.last() else { break };
            from = end.number.saturating_add(1);
        }
        self.operator
            .skip_through(self.group, self.outbox, last)
            .await?;
        note(format_args!("the messages up to {last} are given up"));
        Ok(())
    }

    pub(super) async fn resume(&self, first: Option<u64>) -> anyhow::Result<()> {
        let view = self.operator.get(self.group, self.outbox).await?;
        let (mut result, text) = match (first, &view.condition) {
            (Some(first), _) => {
                self.operator.resume(self.group, self.outbox, first).await?;
                warn_of_repeats(&view, first);
                let drops = drops(&view, first);
                (
                    json!({ "first": first, "drops": drops }),
                    format!("the link resumes at message {first}, and drops {drops} message(s)"),
                )
            }
            (
                None,
                Condition::Waiting {
                    why,
                    proposed,
                    later,
                },
            ) => {
                return self.propose(&view, why, *proposed, *later);
            }
            (None, Condition::Unreachable(why)) if !view.is_restoring => {
                bail!("the receiver does not answer: {why}")
            }
            (None, _) => {
                ensure!(
                    view.is_restoring,
                    "the outbox `{}` does not wait, and no restore holds it",
                    self.outbox
                );
                (
                    json!({ "first": null, "drops": 0 }),
                    "the hold has ended, and no message is dropped".into(),
                )
            }
        };
        if view.is_restoring {
            let ended = self.operator.end_restore(self.group).await;
            let advice = match &ended {
                Err(OperatorError::Group {
                    error: GroupError::Refused(Refusal::Operator { .. }),
                    ..
                }) => "the restore still holds the outbox",
                _ => "the restore may still hold the outbox; run `resume` without a number",
            };
            ended.context(advice)?;
            note(escaped(&format!(
                "the restore no longer holds any outbox of `{}`",
                self.group
            )));
            let list = suggest("outbox list {}", &[self.group]);
            note(format_args!(
                "its other links and lanes still wait if their ends do not fit; {list} shows them"
            ));
        }
        result["resumed"] = true.into();
        self.conclude(&result, &text)
    }

    /// Always fails, because the link still waits.
    fn propose(
        &self,
        view: &OutboxView,
        why: &str,
        first: u64,
        later: Option<u64>,
    ) -> anyhow::Result<()> {
        let lost = view
            .applied
            .map_or(0, |applied| gone(view).saturating_sub(applied));
        note(format_args!("the link waits: {why}"));
        if view.has_other_history {
            note(
                "warning: the sender has had several histories, so the numbers may not compare; the receiver may have more messages than this state has sent, or fewer",
            );
        } else if lost > 0 {
            note(format_args!(
                "warning: the receiver lacks {lost} message(s) that the sender no longer has; that includes any skipped or returned messages"
            ));
        }
        if let Some(later) = later {
            let choices = [first, later]
                .map(|number| json!({ "first": number, "drops": drops(view, number) }));
            self.conclude(
                &json!({ "resumed": false, "first": null, "choices": choices, "lost": lost }),
                &format!(
                    "the messages {first} to {} may or may not have been applied\n\
                     resume after the last applied message: at {first} if none was applied, at {later} if all were, or in between\n\
                     a lower number repeats messages, and a higher number loses some",
                    later - 1
                ),
            )?;
            let show = suggest("outbox show {} {}", &[self.group, self.outbox]);
            bail!(
                "nothing has changed; compare {show} with the receiver's data (after a change, with those of the \
                 former receiver), and repeat the command with a number"
            );
        }
        warn_of_repeats(view, first);
        let drops = drops(view, first);
        self.conclude(
            &json!({ "resumed": false, "first": first, "drops": drops, "lost": lost }),
            &format!(
                "proposal: resume at message {first}, which drops {drops} of {} queued message(s)",
                view.backlog
            ),
        )?;
        bail!(
            "nothing has changed; to accept the proposal, repeat the command with the number {first}"
        )
    }

    fn conclude(&self, json: &Value, text: &str) -> anyhow::Result<()> {
        print([if self.json {
            json.to_string()
        } else {
            text.into()
        }])
    }

    /// The value is not parsed, which would round numbers of 128 bits.
    fn line(
        &self,
        Message {
            number,
            key,
            sent,
            json,
        }: &Message,
    ) -> String {
        let sent = sent
            .duration_since(UNIX_EPOCH)
            .map_or(0, |since_epoch| since_epoch.as_millis());
        match self.json {
            true => {
                format!(r#"{{"number":{number},"key":"{key}","sent_ms":{sent},"value":{json}}}"#)
            }
            false => format!("{number}  {key}  {}", escaped(json)),
        }
    }
}

/// A sender that has gone back uses numbers again, and the receiver cannot tell whether they stand for the same work.
fn warn_of_repeats(view: &OutboxView, first: u64) {
    if let Some(applied) = view.applied
        && applied >= first
    {
        note(format_args!(
            "warning: the receiver has already applied the messages {first} to {applied}, and applies these numbers again; \
             any work that the sender repeats arrives twice"
        ));
    }
}

/// The number of the last message that a link's sender has dropped.
fn gone(view: &OutboxView) -> u64 {
    view.sent.saturating_sub(view.backlog)
}

/// The number of queued messages before `first`.
fn drops(view: &OutboxView, first: u64) -> u64 {
    first.saturating_sub(1).saturating_sub(gone(view))
}
