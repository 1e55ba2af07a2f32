//! Finds the problems of topics, services and disks in a status.

use mosaik_base::{
    id::Sentence,
    status::{
        Alert, Channel, Code, Consumer, Disk, Kind, Missing, Obstacle, Problem, Producer, Share,
        Status, Subject,
    },
};
use mosaik_streams::Undecodable;

/// A disk is nearly full if less than this part of it is free, in per cent, and also less than `AMPLE_BYTES`.
const LOW_PERCENT: u64 = 10;
const AMPLE_BYTES: u64 = 10 << 30;

const FASTER: &str = "make the consumer faster, or share its work";

pub(super) fn of_handles(status: &Status) -> Vec<Problem> {
    let mut found = Vec::new();
    for producer in &status.producers {
        of_producer(producer, &mut found);
    }
    for consumer in &status.consumers {
        of_consumer(consumer, &mut found);
    }
    for client in &status.clients {
        let service = Subject::new(Kind::Service, &client.service);
        found.extend(
            client
                .waits
                .iter()
                .map(|waits| service.fault(Code::NoServer, waits.sentence(), remedy(waits))),
        );
    }
    found
}

/// A cause counts its jobs, so that a further job is a further incident.
pub(super) fn abandoned_jobs(status: &Status) -> Vec<Problem> {
    let mut found = Vec::new();
    for producer in &status.producers {
        for share in producer.shares.iter().filter(|share| share.abandoned > 0) {
            let cause = format!(
                "share `{}` has abandoned {} job(s)",
                share.name, share.abandoned
            );
            let risk = Subject::new(Kind::Topic, &producer.topic).risk(
                Code::JobsAbandoned,
                cause,
                "see the logs of the workers",
            );
            found.push(risk.raising(Alert::JobsAbandoned));
        }
    }
    found
}

fn of_producer(producer: &Producer, found: &mut Vec<Problem>) {
    let topic = Subject::new(Kind::Topic, &producer.topic);
    match &producer.waits {
        // Two topics can have similar names on purpose. If the name is a mistake, the consumer reports a fault.
        Some(waits) if waits.obstacle == Obstacle::Name || may_pass(waits) => {
            let risk = topic.risk(Code::NoCounterpart, waits.sentence(), remedy(waits));
            found.push(risk.raising(Alert::NoConsumer));
        }
        Some(waits) => found.push(of_missing(&topic, waits)),
        None => of_channels(&topic, &producer.channels, found),
    }
    for channel in producer
        .channels
        .iter()
        .filter(|channel| channel.holds_back && channel.is_connected)
    {
        let fault = " lags, and holds the producer back";
        let cause = Sentence::about("the consumer on ", channel.peer, fault);
        found.push(topic.risk(Code::ConsumerLags, cause, FASTER));
    }
    for share in &producer.shares {
        let name = &share.name;
        if share.is_unattended || (share.workers == 0 && share.open > 0) {
            let mut cause = format!("no worker takes the jobs of share `{name}`");
            if share.holds_back {
                cause += ", which holds the producer back";
            }
            let remedy = "start a worker, or remove the share with `remove_share`";
            found.push(topic.fault(Code::NoWorker, cause, remedy));
        } else if let Some(risk) = of_failing_workers(&topic, share) {
            found.push(risk);
        } else if share.holds_back && !share.is_full_of_failures {
            let cause = format!("the workers of share `{name}` lag, and hold the producer back");
            found.push(topic.risk(Code::ConsumerLags, cause, "start further workers"));
        }
        found.extend(of_failing_keys(&topic, share));
    }
}

pub(super) fn of_failing_workers(topic: &Subject, share: &Share) -> Option<Problem> {
    let name = &share.name;
    let count = share.failing_workers;
    let cause = format!("{count} worker(s) of share `{name}` fail most jobs");
    (count > 0).then(|| topic.risk(Code::JobsFail, cause, "see the logs of the workers"))
}

/// A failing job that delays no other job is no problem before it is abandoned.
pub(super) fn of_failing_keys(topic: &Subject, share: &Share) -> Option<Problem> {
    let stops_all = share.holds_back && share.is_full_of_failures;
    let name = &share.name;
    let keys = share.failing_keys;
    let blocked = share.blocked;
    let cause = match &share.failure {
        Some(failure) => format!(
            "{keys} key(s) of share `{name}` fail, with {blocked} job(s) behind them: {failure}"
        ),
        None => format!("jobs of share `{name}` have failed"),
    };
    let remedy =
        "see the logs of the workers; mend the failure, or end such jobs with `never_retry`";
    match stops_all {
        true => Some(topic.risk(
            Code::JobsFail,
            format!("{cause}; they fill the share beside its `reserve_bytes`, and hold the producer back"),
            remedy,
        )),
        false => (blocked > 0).then(|| topic.risk(Code::JobsFail, cause, remedy)),
    }
}

fn of_consumer(consumer: &Consumer, found: &mut Vec<Problem>) {
    let topic = Subject::new(Kind::Topic, &consumer.topic);
    match &consumer.waits {
        Some(waits) => {
            let has_lost_producer = consumer.datums > 0 && waits.obstacle == Obstacle::Absent;
            let problem = match has_lost_producer {
                true => topic.fault(Code::NoCounterpart, waits.sentence(), remedy(waits)),
                false => of_missing(&topic, waits),
            };
            found.push(problem.raising(Alert::NoProducer));
        }
        None => of_channels(&topic, &consumer.channels, found),
    }
    if let Some(reason) = &consumer.undecodable {
        found.push(Undecodable::fault(&topic, reason));
    }
    if consumer.lags() {
        let cause = format!(
            "the consumer lags: it has not caught up for over {} s",
            Consumer::LAGGING_MS / 1000
        );
        found.push(
            topic
                .risk(Code::ConsumerLags, cause, FASTER)
                .raising(Alert::ConsumerLags),
        );
    }
}

/// Reports why some channels of a working handle carry nothing.
fn of_channels(topic: &Subject, channels: &[Channel], found: &mut Vec<Problem>) {
    let broken = channels
        .iter()
        .filter_map(|channel| channel.missing.as_ref());
    let broken = broken.filter(|missing| missing.obstacle != Obstacle::Absent);
    found.extend(broken.map(|missing| of_missing(topic, missing)));
}

pub(super) fn of_missing(topic: &Subject, missing: &Missing) -> Problem {
    match may_pass(missing) {
        true => topic.risk(Code::NoCounterpart, missing.sentence(), remedy(missing)),
        false => topic.fault(Code::NoCounterpart, missing.sentence(), remedy(missing)),
    }
}

/// Whether the other side may just be starting or stopping.
fn may_pass(missing: &Missing) -> bool {
    matches!(missing.obstacle, Obstacle::Absent | Obstacle::Route)
}

fn remedy(missing: &Missing) -> &'static str {
    match missing.obstacle {
        Obstacle::Absent => "start the other side",
        Obstacle::Name => "correct the name, or start the other side",
        Obstacle::Type => Obstacle::TYPE_REMEDY,
        Obstacle::Ticket => "give the node the ticket or tag that it lacks",
        Obstacle::Route => "if this lasts, check the other node and the network",
        _ => "`mosaik explain NODE` has the details",
    }
}

pub(super) fn of_disk(node: &Subject, disk: &Disk) -> Option<Problem> {
    let is_low = disk.free_bytes < (disk.total_bytes / 100 * LOW_PERCENT).min(AMPLE_BYTES);
    let cause = format!("the disk is nearly full: less than {LOW_PERCENT} % are free");
    let risk = node.risk(
        Code::DiskNearlyFull,
        cause,
        "free some space, or enlarge the disk",
    );
    is_low.then(|| risk.raising(Alert::DiskNearlyFull))
}
