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
        let Some(topic) = &group.topic else { continue };
        let subject = Subject::new(Kind::Group, name);
        let worst = problems
            .iter()
            .filter(|finding| finding.problem.subject == subject)
            .map(|finding| finding.problem.severity)
            .min();
        let cells = [
            topic.name.clone(),
            match topic.first > topic.last {
                true => "-".into(),
                false => format!("{}-{}", topic.first, topic.last),
            },
            state(worst),
            HumanBytes(topic.bytes).to_string(),
            HumanBytes(topic.needed_bytes).to_string(),
            match topic.retain_millis {
                u64::MAX => HumanBytes(topic.retain_bytes).to_string(),
                millis => format!(
                    "{}, {:#}",
                    HumanBytes(topic.retain_bytes),
                    HumanDuration(Duration::from_millis(millis))
                ),
            },
            topic.segments.to_string(),
        ];
        rows.push(Row {
            cells,
            worst,
            sent: topic.last,
            backlog: topic.needed_bytes,
        });
    }
    ranked(rows)
}

pub(super) fn readers(survey: &Survey) -> Vec<Row> {
    let mut rows = Vec::new();
    for group in survey.groups().into_values() {
        let Some(topic) = &group.topic else { continue };
        for reader in &topic.readers {
            let worst = match reader.severity {
                // Without a leader, no reader can commit.
                None if !group.is_online => Some(Severity::Fault),
                severity => severity,
            };
            let cells = [
                reader.name.clone(),
                topic.name.clone(),
                state(worst),
                reader.backlog.to_string(),
                reader.missed.to_string(),
                reader
                    .workers
                    .map_or_else(|| "-".into(), |workers| workers.to_string()),
                if reader.is_share {
                    reader.dead_letters.to_string()
                } else {
                    "-".into()
                },
            ];
            rows.push(Row {
                cells,
                worst,
                sent: reader.offset,
                backlog: reader.backlog,
            });
        }
    }
    ranked(rows)
}
