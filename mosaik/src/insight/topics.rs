//! Finds the problems of durable topics. The leader reports on the state, and each member on its own files.

use mosaik_base::{
    compact::Order as _,
    id::Sentence,
    status::{
        Alert, Attendance, Code, Consumer, Kind, Obstacle, Problem, QueueAbsence, Role, Share,
        Stall, Status, Subject, TopicFiles, TopicReader, TopicStatus, suggest,
        suggestion::Suggestion,
    },
};
use mosaik_net::discovery::Entry;

use super::problems;

pub(super) fn judge(status: &mut Status, entries: &[Entry]) -> Vec<Problem> {
    let mut found = Vec::new();
    for group in &mut status.groups {
        let subject = Subject::new(Kind::Group, &group.name);
        merge_workers(&mut group.workers);
        if group.is_online {
            found.extend(
                group
                    .workers
                    .iter()
                    .filter_map(|worker| of_worker(&subject, worker)),
            );
        }
        let Some(topic) = &mut group.topic else {
            continue;
        };
        of_files(&subject, &topic.files, &mut found);
        let absent = std::mem::take(&mut topic.absent_queues);
        if group.role != Role::Leader {
            continue;
        }
        of_topic(&subject, topic, entries, &mut found);
        for (name, absence) in absent {
            found.push(of_absent_queue(&subject, &name, absence));
        }
        let slowest = match topic.readers.first() {
            Some(reader) if topic.is_full => Some(reader.offset),
            _ => None,
        };
        for reader in &mut topic.readers {
            let mut own = Vec::from_iter(of_lag(
                &subject,
                reader,
                topic.drops_oldest,
                slowest == Some(reader.offset),
            ));
            own.extend(of_loss(&subject, reader));
            if reader.is_share {
                reader.workers.get_or_insert(0);
                let attendance = std::mem::take(&mut reader.attendance);
                own.extend(of_letters(&subject, reader));
                own.extend(
                    of_pause(&subject, reader)
                        .or_else(|| of_workers(&subject, reader, &attendance)),
                );
                own.extend(of_suspects(&subject, reader));
            }
            if let Some(stall) = reader.stall.take() {
                reader.is_stalled = true;
                own.extend(of_stall(&subject, reader, stall));
            }
            reader.severity = own.iter().map(|problem| problem.severity).min();
            found.extend(own);
        }
    }
    found
}

/// A cause counts its files, so that a further file is a further incident.
pub(super) fn damaged_files(status: &Status) -> impl Iterator<Item = Problem> {
    status.groups.iter().filter_map(|group| {
        let count = group.topic.as_ref()?.files.damaged;
        if count == 0 {
            return None;
        }
        let cause = format!("{count} segment file(s) were found damaged or gone");
        let subject = Subject::new(Kind::Group, &group.name);
        let verify = suggest("topic verify {}", &[subject.topic()]);
        let remedy = &format!(
            "check the disk; the member fetches such files by itself, and {verify} rereads all"
        );
        Some(
            subject
                .risk(Code::FileDamaged, cause, remedy)
                .raising(Alert::Incident),
        )
    })
}

/// Leaves one element for each share.
fn merge_workers(workers: &mut Vec<Consumer>) {
    workers.order_by(|one, other| one.share.cmp(&other.share));
    workers.dedup_by(|next, all| {
        if next.share != all.share {
            return false;
        }
        all.datums += next.datums;
        all.bytes += next.bytes;
        all.waits = all.waits.take().or(next.waits.take());
        all.channels.append(&mut next.channels);
        true
    });
}

fn of_worker(subject: &Subject, worker: &Consumer) -> Option<Problem> {
    let waits = worker.waits.as_ref()?;
    let share = worker.share.as_ref()?;
    Some(match waits.obstacle {
        Obstacle::Absent | Obstacle::Route => subject.risk(
            Code::NoCounterpart,
            format!("a worker of share `{share}` is not connected to the leader"),
            "if this lasts, check the leader's node and the network",
        ),
        _ => problems::of_missing(subject, waits),
    })
}

fn of_files(subject: &Subject, files: &TopicFiles, found: &mut Vec<Problem>) {
    if let Some(why) = &files.trouble {
        let limits = limits(subject);
        let remedy = &format!("free, enlarge or mend the disk, or keep less with {limits}");
        found.push(
            subject
                .risk(
                    Code::SegmentsUnwritable,
                    format!("a member cannot write segments: {why}"),
                    remedy,
                )
                .raising(Alert::SegmentsMissing),
        );
    } else if files.missing > files.nowhere {
        let cause = format!(
            "a member lacks {} segment(s)",
            files.missing - files.nowhere
        );
        let show = suggest("topic show {}", &[subject.topic()]);
        let remedy = &format!(
            "keep all other members running until it has fetched them; {show} has the progress"
        );
        found.push(
            subject
                .risk(Code::SegmentsMissing, cause, remedy)
                .raising(Alert::SegmentsMissing),
        );
    }
    if files.nowhere > 0 {
        let cause = format!(
            "{} segment(s) are on no member, so readers stop there",
            files.nowhere
        );
        let verify = suggest("topic verify {}", &[subject.topic()]);
        let accept = suggest("topic accept-loss {}", &[subject.topic()]);
        let remedy =
            &format!("{verify} names them; put the files back from a backup, or run {accept}");
        found.push(
            subject
                .fault(Code::SegmentsLost, cause, remedy)
                .raising(Alert::DatumsLost),
        );
    }
    if files.foreign > 0 {
        let cause = format!(
            "its directory has {} file(s) that the topic does not list",
            files.foreign
        );
        let remedy = "they may hold an earlier history: restore that from a backup, or move them out of `topics` in the data directory";
        found.push(subject.risk(Code::SegmentsForeign, cause, remedy));
    }
}

fn of_topic(subject: &Subject, topic: &TopicStatus, entries: &[Entry], found: &mut Vec<Problem>) {
    if let Some(why) = &topic.stall {
        let limits = limits(subject);
        let remedy =
            &format!("free, enlarge or mend the members' disks, or keep less with {limits}");
        found.push(
            subject
                .fault(
                    Code::TopicFull,
                    Sentence::decode(&format!("it refuses messages, because {why}")),
                    remedy,
                )
                .raising(Alert::TopicFull),
        );
    }
    if let Some(why) = &topic.throttle {
        let show = suggest("topic show {}", &[subject.topic()]);

        found.push(subject.risk(
            Code::TopicThrottled,
            format!("producers wait, because {why}"),
            &format!("send less, or check the members and limits with {show}"),
        ));
    }
    if topic.is_full_of_delayed {
        let cause = format!(
            "it refuses delayed messages, because {} of them with {} bytes wait already",
            topic.delayed, topic.delayed_bytes
        );
        let delayed = suggest("topic delayed {}", &[subject.topic()]);
        let remedy = &format!(
            "raise `max_delayed` or `max_delayed_bytes` in the producers, or cancel some of the messages that {delayed} lists"
        );
        found.push(
            subject
                .fault(Code::TopicFull, cause, remedy)
                .raising(Alert::TopicFull),
        );
    }
    if topic.overdue > 0 {
        let cause = format!(
            "{} delayed message(s) are due, but wait until the topic takes messages again",
            topic.overdue
        );
        let delayed = suggest("topic delayed {}", &[subject.topic()]);
        let remedy = &format!(
            "mend the topic's other problems; the messages keep their order, and {delayed} lists them"
        );
        found.push(subject.risk(Code::DelayedOverdue, cause, remedy));
    }
    // The command may try both kinds of topic.
    let programs = entries.iter().filter(|entry| !entry.is_command());
    if let Some(peer) = programs
        .filter(|entry| {
            entry
                .topics()
                .any(|(_, offered)| offered.name == topic.name)
        })
        .map(|entry| entry.peer())
        .min()
    {
        let fault = format!(
            " uses `{}` as a volatile topic, which exchanges no messages with the durable topic",
            topic.name
        );
        found.push(subject.fault(
            Code::TopicKindsDiffer,
            Sentence::about("", peer, &fault),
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
    // More bytes do not help a reader that lags only by age.
    let limits = match fills || reader.lags_by_bytes {
        true => limits(subject),
        false => suggest("topic limits --retain TIME {}", &[subject.topic()]),
    };
    let forget = forget(subject, reader);
    let seek = suggest(
        "topic seek --latest {} {}",
        &[subject.topic(), &reader.name],
    );
    let remedy = &match reader.is_share {
        true => format!(
            "start or mend its workers, run or cancel the jobs that it has postponed, raise the limit with {limits}, or remove the share with {forget}"
        ),
        false => format!(
            "let it read and commit, raise the limit with {limits}, or give its messages up with {seek} or {forget}"
        ),
    };
    if fills {
        let cause = format!(
            "it is full and refuses messages, because {reader} still needs offset {}",
            reader.offset + 1
        );
        return Some(
            subject
                .fault(Code::TopicFull, cause, remedy)
                .raising(Alert::TopicFull),
        );
    }
    let needs = match (reader.lags_by_bytes, reader.lags_by_age, drops_oldest) {
        (true, _, _) => "over half of `retain_bytes`",
        (_, true, false) => "messages that are older than `retain`",
        (_, true, true) => "messages that are older than half of `retain`",
        _ => return None,
    };
    let result = if drops_oldest {
        "may lose messages"
    } else {
        "holds back retention"
    };
    Some(
        subject
            .risk(
                Code::ReaderLags,
                format!("{reader} {result}: it still needs {needs}"),
                remedy,
            )
            .raising(Alert::TopicLags),
    )
}

fn of_loss(subject: &Subject, reader: &TopicReader) -> Option<Problem> {
    let limits = limits(subject);
    let forget = forget(subject, reader);
    let seek = suggest(
        "topic seek --after OFFSET {} {}",
        &[subject.topic(), &reader.name],
    );
    let (things, remedy) = match reader.is_share {
        true if reader.has_missed_lately => (
            "job(s)",
            format!(
                "make up for those jobs; start further workers, or keep more with {limits}; this fault ends after an hour"
            ),
        ),
        false if reader.missed > 0 => (
            "message(s)",
            format!(
                "make up for those messages; move it past the gap with {seek}, or remove it with {forget}"
            ),
        ),
        _ => return None,
    };
    let cause = format!(
        "{reader} has missed {} {things}, which were dropped or lost",
        reader.missed
    );
    Some(
        subject
            .fault(Code::DatumsMissed, cause, &remedy)
            .raising(Alert::DatumsLost),
    )
}

fn of_stall(subject: &Subject, reader: &TopicReader, stall: Stall) -> Option<Problem> {
    let names = [subject.topic(), &reader.name];
    let seek = suggest("topic seek --after OFFSET {} {}", &names);
    let remedy = match stall {
        Stall::Unreadable { .. } => {
            format!(
                "deploy a consumer that reads the message, or give the message up with {seek}; a program with `resume_exactly` must move its own position"
            )
        }
        Stall::UnreadableJobs { .. } => {
            let bury = suggest("topic bury --all {} {}", &names);
            format!(
                "start a worker that reads them, or make them dead letters with {bury}, so that later jobs of their keys overtake them"
            )
        }
        Stall::Crowded(_) => {
            let jobs = suggest("topic jobs {} {}", &names);
            format!(
                "mend the jobs that fail, postpone fewer jobs, or use more keys; {jobs} lists them"
            )
        }
        // `of_loss` reports this gap.
        Stall::Gap if reader.missed > 0 => return None,
        Stall::Gap => "make up for those messages, and let the program call `skip_gap`".into(),
        Stall::MissingSegment => {
            let verify = suggest("topic verify {}", &[subject.topic()]);
            format!("start all members; {verify} names the missing files")
        }
        Stall::OtherHistory => {
            format!(
                "restart the consumer from a position that the topic has; {seek} moves its name"
            )
        }
        Stall::Unexplained => {
            "find out why its program does not call `recv`, or restart that program".into()
        }
    };
    let problem = subject.fault(Code::ReaderStalled, format!("{reader} {stall}"), &remedy);
    Some(problem.raising(Alert::ReaderStalled))
}

fn of_absent_queue(subject: &Subject, name: &str, absence: QueueAbsence) -> Problem {
    let forget = suggest("topic forget --share=NAME {}", &[subject.topic()]);
    let (why, remedy) = match absence {
        QueueAbsence::NoRoom => (
            "the topic has too many shares",
            format!("remove another share with {forget}"),
        ),
        QueueAbsence::Removed => (
            "an operator has removed it",
            "remove it from `queues`, or create it again by a worker with a start such as `latest()`".into(),
        ),
    };
    let cause = format!("the declared queue `{name}` does not exist, because {why}");
    subject
        .fault(Code::NoWorker, cause, &remedy)
        .raising(Alert::ShareStuck)
}

fn of_letters(subject: &Subject, share: &TopicReader) -> Option<Problem> {
    let letters = suggest("topic letters {} {}", &[subject.topic(), &share.name]);
    let requeue = suggest("topic requeue --all {} {}", &[subject.topic(), &share.name]);
    let discard = suggest("topic discard --all {} {}", &[subject.topic(), &share.name]);
    let remedy = &format!("read them with {letters}, and then run {requeue} or {discard}");
    let cause = format!("{share} has {} dead letter(s)", share.dead_letters);
    (share.dead_letters > 0).then(|| match share.is_paused {
        true => subject
            .fault(
                Code::DeadLetters,
                format!("{cause}, so it is paused"),
                remedy,
            )
            .raising(Alert::ShareStuck),
        false => subject
            .risk(Code::DeadLetters, cause, remedy)
            .raising(Alert::DeadLetters),
    })
}

fn of_pause(subject: &Subject, share: &TopicReader) -> Option<Problem> {
    share.is_paused_by_operator.then(|| {
        let resume = suggest("topic resume {} {}", &[subject.topic(), &share.name]);
        let cause = format!(
            "an operator has paused {share}, which has {} open job(s)",
            share.backlog
        );
        subject.risk(
            Code::QueuePaused,
            cause,
            &format!("{resume} lets its jobs run again"),
        )
    })
}

fn of_suspects(subject: &Subject, share: &TopicReader) -> Option<Problem> {
    (share.suspects > 0).then(|| {
        let cause = format!(
            "workers of {share} have died repeatedly with the same {} job(s), or dropped them beside others, so they now run in smaller groups",
            share.suspects
        );
        let remedy = "find out why the workers fail; if one of these jobs is the cause, it becomes a dead letter by itself";
        subject.risk(Code::JobsSuspected, cause, remedy)
    })
}

fn of_workers(subject: &Subject, share: &TopicReader, attendance: &Attendance) -> Option<Problem> {
    if share.backlog > 0 && share.workers == Some(0) && attendance.is_deserted {
        let forget = forget(subject, share);
        let remedy = &format!("start a worker, or remove the share with {forget}");
        return Some(
            subject
                .fault(
                    Code::NoWorker,
                    format!("no worker takes the jobs of {share}"),
                    remedy,
                )
                .raising(Alert::ShareStuck),
        );
    }
    let failures = Share {
        name: share.name.clone(),
        failing_workers: attendance.failing_workers,
        failing_keys: attendance.failing_keys,
        blocked: attendance.blocked,
        failure: (attendance.failing_keys > 0).then(|| "a job has failed repeatedly".into()),
        ..Share::default()
    };
    problems::of_failing_workers(subject, &failures)
        .or_else(|| problems::of_failing_keys(subject, &failures))
}

fn limits(subject: &Subject) -> Suggestion {
    suggest("topic limits --retain-bytes SIZE {}", &[subject.topic()])
}

fn forget(subject: &Subject, reader: &TopicReader) -> Suggestion {
    let names = [&reader.name, subject.topic()];
    match reader.is_share {
        true => suggest("topic forget --share={} {}", &names),
        false => suggest("topic forget --consumer={} {}", &names),
    }
}
