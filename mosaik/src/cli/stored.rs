//! The durable topics and their readers, for `status`, `top` and the page.

use std::time::Duration;

use indicatif::{HumanBytes, HumanDuration};

use super::backlogs::{Row, ranked, state};
use crate::insight::{Finding, Kind, Severity, Subject, Survey};

pub(super) const TOPICS: [&str; 7] = [
    "Durable topic",
    "Offsets",
    "State",
    "Size",
    "Needed",
    "Limits",
    "Segments",
];
pub(super) const READERS: [&str; 7] = [
    "Reader",
    "Of topic",
    "State",
    "Backlog",
    "Missed",
    "Workers",
    "Dead letters",
];

pub(super) fn topics(survey: &Survey, problems: &[Finding]) -> Vec<Row> {
    let mut rows = Vec::new();
    for (name, group) in survey.groups() {
        let Some(it) = &group.topic else { continue };
        let subject = Subject::new(Kind::Group, name);
        let worst = problems
            .iter()
            .filter(|finding| finding.problem.subject == subject)
            .map(|finding| finding.problem.severity)
            .min();
        let cells = [
            it.name.clone(),
            match it.first > it.last {
                true => "-".into(),
                false => format!("{}-{}", it.first, it.last),
            },
            state(worst),
            HumanBytes(it.bytes).to_string(),
            HumanBytes(it.needed_bytes).to_string(),
            match it.retain_millis {
                u64::MAX => HumanBytes(it.retain_bytes).to_string(),
                millis => format!(
                    "{}, {:#}",
                    HumanBytes(it.retain_bytes),
                    HumanDuration(Duration::from_millis(millis))
                ),
            },
            it.segments.to_string(),
        ];
        rows.push(Row {
            cells,
            worst,
            sent: it.last,
            backlog: it.needed_bytes,
        });
    }
    ranked(rows)
}

pub(super) fn readers(survey: &Survey) -> Vec<Row> {
    let mut rows = Vec::new();
    for group in survey.groups().into_values() {
        let Some(topic) = &group.topic else { continue };
        for it in &topic.readers {
            // Without a leader, no reader can commit.
            let worst = it
                .severity
                .or((!group.is_online).then_some(Severity::Fault));
            let cells = [
                it.name.clone(),
                topic.name.clone(),
                state(worst),
                it.backlog.to_string(),
                it.missed.to_string(),
                it.workers
                    .map_or_else(|| "-".into(), |workers| workers.to_string()),
                if it.is_share {
                    it.dead_letters.to_string()
                } else {
                    "-".into()
                },
            ];
            rows.push(Row {
                cells,
                worst,
                sent: it.offset,
                backlog: it.backlog,
            });
        }
    }
    ranked(rows)
}
