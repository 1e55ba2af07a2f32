//! Finds the problems of durable topics. The leader reports on the state, and each member on its own files.

use std::collections::BTreeSet;

use super::problems;
use crate::{
    discovery::{self, Entry},
    status::{
        Alert, Consumer, Kind, Obstacle, Problem, Role, Share, Status, Subject, TopicFiles,
        TopicReader, TopicStatus, split_feed,
    },
};

/// Also moves the feeds from the volatile topics to their groups, since the rules of volatile topics do not hold for feeds.
pub(super) fn judge(
    status: &mut Status,
    feeds: &BTreeSet<String>,
    entries: &[Entry],
) -> Vec<Problem> {
    let mut found = Vec::new();
    for group in &mut status.groups {
        let subject = Subject::new(Kind::Group, &group.name);
        let is_feed = |topic: &str| {
            feeds.contains(topic) && split_feed(topic).is_some_and(|it| it.0 == subject.name)
        };
        let feeds: Vec<_> = status
            .producers
            .extract_if(.., |it| is_feed(&it.topic))
            .flat_map(|it| it.shares)
            .collect();
        group.workers = status
            .consumers
            .extract_if(.., |it| is_feed(&it.topic))
            .collect();
        if group.is_online {
            found.extend(
                group
                    .workers
                    .iter()
                    .filter_map(|it| of_worker(&subject, it)),
            );
        }
        let Some(topic) = &mut group.topic else {
            continue;
        };
        of_files(&subject, &topic.files, &mut found);
        if group.role != Role::Leader {
            continue;
        }
        of_topic(&subject, topic, entries, &mut found);
        let slowest = topic
            .readers
            .first()
            .map(|it| it.offset)
            .filter(|_| topic.is_full);
        for reader in &mut topic.readers {
            let mut own = Vec::from_iter(of_lag(
                &subject,
                reader,
                topic.drops_oldest,
                slowest == Some(reader.offset),
            ));
            own.extend(of_loss(&subject, reader));
            if reader.is_share {
                let feed = feeds
                    .iter()
                    .find(|it| it.name == reader.name)
                    .cloned()
                    .unwrap_or_default();
                reader.workers = Some(feed.workers);
                own.extend(of_letters(&subject, reader));
                own.extend(of_workers(&subject, reader, &feed, entries));
            }
            reader.severity = own.iter().map(|it| it.severity).min();
            found.extend(own);
        }
    }
    found
}

/// A cause counts its files, so that a further file is a further incident.
pub(super) fn damaged_files(status: &Status) -> impl Iterator<Item = Problem> {
    status.groups.iter().filter_map(|group| {
        let count = group.topic.as_ref().map(|it| it.files.damaged).filter(|it| *it > 0)?;
        let cause = format!("{count} segment file(s) were found damaged or gone");
        let remedy = "check the disk; the member fetches such files by itself, and `mosaik topic verify` rereads all";
        Some(Subject::new(Kind::Group, &group.name).risk(cause, remedy).raising(Alert::Incident))
    })
}

fn of_worker(subject: &Subject, worker: &Consumer) -> Option<Problem> {
    let (waits, share) = (worker.waits.as_ref()?, worker.share.as_ref()?);
    Some(match waits.obstacle {
        Obstacle::Absent | Obstacle::Route => subject.risk(
            format!("a worker of share `{share}` is not connected to the leader"),
            "if this lasts, check the leader's node and the network",
        ),
        _ => problems::of_missing(subject, waits),
    })
}

fn of_files(subject: &Subject, files: &TopicFiles, found: &mut Vec<Problem>) {
    if let Some(why) = &files.trouble {
        let remedy = "free, enlarge or mend the disk, or keep less with `mosaik topic limits`";
        found.push(
            subject
                .risk(format!("a member cannot write segments: {why}"), remedy)
                .raising(Alert::SegmentsMissing),
        );
    } else if files.missing > files.nowhere {
        let cause = format!(
            "a member lacks {} segment(s)",
            files.missing - files.nowhere
        );
        let remedy = "keep all other members running until it has fetched them; `mosaik topic show` has the progress";
        found.push(subject.risk(cause, remedy).raising(Alert::SegmentsMissing));
    }
    if files.nowhere > 0 {
        let cause = format!(
            "{} segment(s) are on no member, so readers stop there",
            files.nowhere
        );
        let remedy = "`mosaik topic verify` names them; put the files back from a backup, or run `mosaik topic accept-loss`";
        found.push(subject.fault(cause, remedy).raising(Alert::DatumsLost));
    }
    if files.foreign > 0 {
        let cause = format!(
            "its directory has {} file(s) that the topic does not list",
            files.foreign
        );
        let remedy = "they may hold an earlier history: restore that from a backup, or move them out of `topics` in the data directory";
        found.push(subject.risk(cause, remedy));
    }
}

fn of_topic(subject: &Subject, topic: &TopicStatus, entries: &[Entry], found: &mut Vec<Problem>) {
    if let Some(why) = &topic.stall {
        let remedy =
            "free, enlarge or mend the members' disks, or keep less with `mosaik topic limits`";
        found.push(
            subject
                .fault(format!("it refuses datums, because {why}"), remedy)
                .raising(Alert::TopicFull),
        );
    }
    if let Some(why) = &topic.throttle {
        found.push(subject.risk(
            format!("producers wait, because {why}"),
            "send less, or check the members and limits with `mosaik topic show`",
        ));
    }
    // The command may try both kinds of topic.
    let programs = entries.iter().filter(|it| !it.is_command());
    if let Some(peer) = programs
        .filter(|it| it.topics().any(|(_, it)| it.name == topic.name))
        .map(|it| it.peer())
        .min()
    {
        let cause = format!(
            "{} uses `{}` as a volatile topic, which exchanges no datums with the durable topic",
            peer.short(),
            topic.name
        );
        found.push(subject.fault(
            cause,
            "declare the topic with `retain` in all programs, or rename one of the two",
        ));
    }
}

fn of_lag(
    subject: &Subject,
    reader: &TopicReader,
    drops_oldest: bool,
    fills: bool,
) -> Option<Problem> {
    let remedy = match reader.is_share {
        true => {
            "start or mend its workers, raise the limit with `mosaik topic limits`, or remove the share with `mosaik topic forget`"
        }
        false => {
            "let it read and commit, raise the limit with `mosaik topic limits`, or give its datums up with `mosaik topic seek` or `forget`"
        }
    };
    if fills {
        let cause = format!(
            "it is full and refuses datums, because {reader} still needs offset {}",
            reader.offset + 1
        );
        return Some(subject.fault(cause, remedy).raising(Alert::TopicFull));
    }
    let needs = match (reader.lags_by_bytes, reader.lags_by_age, drops_oldest) {
        (true, _, _) => "over half of `retain_bytes`",
        (_, true, false) => "datums that are older than `retain`",
        (_, true, true) => "datums that are older than half of `retain`",
        _ => return None,
    };
    let result = if drops_oldest {
        "may lose datums"
    } else {
        "holds back retention"
    };
    Some(
        subject
            .risk(format!("{reader} {result}: it still needs {needs}"), remedy)
            .raising(Alert::TopicLags),
    )
}

fn of_loss(subject: &Subject, reader: &TopicReader) -> Option<Problem> {
    let (things, remedy) = match reader.is_share {
        true if reader.has_missed_lately => (
            "job(s)",
            "make up for those jobs; start further workers, or keep more with `mosaik topic limits`; this fault ends after an hour",
        ),
        false if reader.missed > 0 => (
            "datum(s)",
            "make up for those datums; move it past the gap with `mosaik topic seek`, or remove it with `mosaik topic forget`",
        ),
        _ => return None,
    };
    let cause = format!(
        "{reader} has missed {} {things}, which were dropped or lost",
        reader.missed
    );
    Some(subject.fault(cause, remedy).raising(Alert::DatumsLost))
}

fn of_letters(subject: &Subject, share: &TopicReader) -> Option<Problem> {
    let remedy = "read them with `mosaik topic letters`, and then `requeue` or `discard` them";
    let cause = format!("{share} has {} dead letter(s)", share.dead_letters);
    (share.dead_letters > 0).then(|| match share.is_paused {
        true => subject
            .fault(format!("{cause}, so it is paused"), remedy)
            .raising(Alert::ShareStuck),
        false => subject.risk(cause, remedy).raising(Alert::DeadLetters),
    })
}

fn of_workers(
    subject: &Subject,
    share: &TopicReader,
    feed: &Share,
    entries: &[Entry],
) -> Option<Problem> {
    // After an election, the catalog has the workers that have yet to connect.
    let is_announced = || {
        let mut topics = entries.iter().flat_map(|it| it.topics());
        topics.any(|(role, it)| {
            role == discovery::Role::Consumer
                && split_feed(&it.name) == Some((&subject.name, &share.name))
        })
    };
    if share.backlog > 0 && (feed.is_unattended || (feed.workers == 0 && !is_announced())) {
        let remedy = "start a worker, or remove the share with `mosaik topic forget`";
        return Some(
            subject
                .fault(format!("no worker takes the jobs of {share}"), remedy)
                .raising(Alert::ShareStuck),
        );
    }
    problems::of_failing_workers(subject, feed).or_else(|| problems::of_failing_keys(subject, feed))
}
