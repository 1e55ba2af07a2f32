//! Saves linked groups so that they fit together: holds all senders, captures all states, releases, and copies.
//!
//! Each group with an inbox counts as linked, because its first message may be in flight. So does each durable topic.
//! Its files are pinned before the holds, and copied after them.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::{Context as _, bail};
use futures::{
    TryStreamExt as _,
    future::{join_all, try_join, try_join_all},
    stream::FuturesUnordered,
};
use indicatif::ProgressBar;
use mosaik_base::{
    compact::VecMap,
    id::{PeerId, keyed},
    rt::{self, Pace},
    status,
};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::{
    access::Failure,
    keyed::Hold,
    links::{Links, warn},
    manifest::Saved,
    saver::{Saver, Stale, check_replay},
    segments,
};
use crate::{
    cli::{
        export,
        operator::fields_of,
        output::{note, printable},
        watcher,
    },
    groups::Exporting,
    outbox::operator::{Ends, Operator},
    topics::backup::{Courier, is_topic},
};

/// A captured state waits this long for the release. A member gives an unread export up, and many unread exports stall a connection.
const PATIENCE: Duration = Duration::from_secs(2);
/// The most captures of one group. Only a delivery from before the holds makes a further capture necessary.
const MAX_CAPTURES: usize = 8;
/// The number of groups that are prepared or captured at a time. The other groups can stay quiesced.
const CONCURRENT_GROUPS: usize = 8;

/// The holds of `keys` end with the captures too. The groups in `plain` are only named like keys.
pub(super) async fn save(
    saver: Saver<'_>,
    operator: &Operator,
    groups: &[String],
    mut keys: Vec<Hold>,
    plain: &BTreeSet<String>,
) -> anyhow::Result<(Vec<Saved>, Links)> {
    let mut members = VecMap::new();
    let mut links = Links::default();
    let pace = Pace::new(CONCURRENT_GROUPS);
    let preparations = groups.iter().map(|group| prepare(saver, operator, group));
    let found = join_all(preparations.map(|step| pace.run(Box::pin(step)))).await;
    let survey = match found
        .iter()
        .flatten()
        .any(|(_, ends)| ends.lacks_receiver())
    {
        true => Some(watcher::survey(saver.network, saver.access.answer_time).await),
        false => None,
    };
    for (group, member) in groups.iter().zip(found) {
        match member {
            Ok((member, _)) => _ = members.insert(group.as_str(), member),
            Err(error) if saver.stale.allows(group) => {
                warn(&format!("cannot hold `{group}`: {error:#}"));
                links.unheld.push(group.clone());
            }
            Err(error) => {
                return Err(error.context(format!("cannot export `{}`", printable(group))));
            }
        }
    }
    let mut couriers = pin_topics(saver, operator, groups, &links).await?;
    let topics = &Vec::from_iter(couriers.keys().copied());
    let saver = Saver { topics, ..saver };
    let mut saved = Vec::new();
    if !members.is_empty() {
        let cut = Cut {
            saver: Saver {
                stale: Stale::NONE,
                ..saver
            },
            operator,
            plain,
            pace: &pace,
            groups: members.keys().copied().collect(),
            reports: survey
                .as_ref()
                .map(|survey| survey.groups())
                .unwrap_or_default(),
            released: CancellationToken::new(),
            bar: export::bar(0)?,
        };
        saved = cut
            .save(&members, &mut links, std::mem::take(&mut keys))
            .await?;
    }
    try_join_all(keys.into_iter().map(Hold::release)).await?;
    saved.extend(save_unheld(saver, &mut links).await?);
    if links.outboxes.is_empty() {
        links.inboxes.clear();
    }
    for saved in &mut saved {
        if let Some(courier) = couriers.remove(saved.group.as_str()) {
            let copied = Box::pin(segments::save(saver, courier, saved)).await;
            copied
                .with_context(|| format!("cannot save `{}`", saved.group))
                .map_err(Failure::Lasting)?;
        }
    }
    Ok((saved, links))
}

async fn save_unheld(saver: Saver<'_>, links: &mut Links) -> anyhow::Result<Vec<Saved>> {
    let mut saved = Vec::new();
    // The wait for these groups is over.
    let access = &saver.access.without_wait();
    for group in &links.unheld {
        saved.push(Saver { access, ..saver }.save(group).await?);
        if fields_of(saver.network, group)
            .await
            .is_none_or(|fields| fields.receives)
        {
            links.inboxes.push(group.clone());
        }
    }
    Ok(saved)
}

/// A topic without a quorum takes no pin, and deletes no file.
async fn pin_topics<'a>(
    saver: Saver<'_>,
    operator: &Operator,
    groups: &'a [String],
    links: &Links,
) -> anyhow::Result<VecMap<&'a str, Courier>> {
    let mut couriers = VecMap::new();
    for group in groups {
        // A topic that passed for a plain group would be saved without its files.
        let answer = is_topic(saver.network.groups(), group).await;
        if answer.with_context(|| format!("no member of `{}` answers", printable(group)))? {
            let mut courier = saver.access.courier(saver.network, group);
            if !links.unheld.contains(group) {
                let pinned = Box::pin(courier.pin(&operator.renewals)).await;
                pinned
                    .with_context(|| format!("cannot pin the files of `{group}`"))
                    .map_err(Failure::Lasting)?;
            }
            couriers.insert(group.as_str(), courier);
        }
    }
    Ok(couriers)
}

/// Does all waiting before the holds. Returns an online member.
async fn prepare(
    saver: Saver<'_>,
    operator: &Operator,
    group: &str,
) -> anyhow::Result<(PeerId, Ends)> {
    let member = saver
        .access
        .on_member(saver.network, group, async |member| {
            check_replay(saver.network, group, member).await?;
            Ok(member)
        })
        .await?;
    Ok((member, operator.ends(group).await?))
}

/// The groups that are captured under one set of holds.
struct Cut<'a> {
    saver: Saver<'a>,
    operator: &'a Operator,
    groups: Vec<&'a str>,
    plain: &'a BTreeSet<String>,
    pace: &'a Pace,
    /// Only a leader knows the receiver of an unused outbox.
    reports: BTreeMap<&'a str, &'a status::Group>,
    released: CancellationToken,
    bar: ProgressBar,
}

impl Cut<'_> {
    async fn save(
        &self,
        members: &VecMap<&str, PeerId>,
        links: &mut Links,
        keys: Vec<Hold>,
    ) -> anyhow::Result<Vec<Saved>> {
        let began = rt::now();
        let holds = self
            .operator
            .hold(&self.groups)
            .await
            .context("cannot hold the outboxes")?;
        let copies = FuturesUnordered::new();
        let mut captures = Vec::new();
        for (group, member) in members {
            let (captured, capture) = oneshot::channel();
            copies.push(self.copy(group, *member, captured));
            captures.push(capture);
        }
        let release = async {
            let mut all = VecMap::new();
            for (group, capture) in self.groups.iter().zip(captures) {
                let Ok(mut ends) = capture.await else {
                    // The copy of this group returns the error.
                    return Ok(());
                };
                links
                    .inboxes
                    .extend(ends.has_inbox.then(|| (*group).to_owned()));
                if let Some(report) = self.reports.get(group) {
                    ends.address(&report.outboxes);
                }
                all.insert(*group, ends);
            }
            let whole = Vec::from_iter(keys.iter().map(|held| held.family.as_str()));
            let is_key = |group: &str| {
                !self.plain.contains(group)
                    && keyed::split(group).is_some_and(|(family, _)| whole.contains(&family))
            };
            links.outboxes = self.operator.links(&all, &is_key).await?;
            self.operator.disconnect();
            holds.release().await?;
            try_join_all(keys.into_iter().map(Hold::release)).await?;
            let count = all.len();
            let millis = (rt::now() - began).as_millis();
            self.bar.suspend(|| {
                note(format_args!(
                    "the links of {count} group(s) were held for {millis} ms"
                ))
            });
            self.released.cancel();
            anyhow::Ok(())
        };
        let (saved, ()) = try_join(copies.try_collect(), release).await?;
        Ok(saved)
    }

    async fn copy(
        &self,
        group: &str,
        member: PeerId,
        captured: oneshot::Sender<Ends>,
    ) -> anyhow::Result<Saved> {
        let (exporting, ends) = self.pace.run(Box::pin(self.capture(group, member))).await?;
        // The receiver outlives this future.
        drop(captured.send(ends));
        self.bar.inc_length(exporting.header().length);
        // After the time limit, the copy runs beside the slower captures.
        let _ = rt::timeout(PATIENCE, self.released.cancelled()).await;
        self.saver.copy(exporting, &self.bar).await
    }

    /// If the inbox has the same positions before and after a capture, the captured state has them too.
    async fn capture(&self, group: &str, member: PeerId) -> anyhow::Result<(Exporting, Ends)> {
        let mut before = self.operator.ends(group).await?;
        for _ in 0..MAX_CAPTURES {
            // If this member fails, `open` tries all members, and reports a failure that lasts.
            let exporting = match self.saver.export(group, member).await {
                Ok(exporting) if exporting.is_current() => exporting,
                other => {
                    let why = other.map_or_else(
                        |error| error.to_string(),
                        |_| "its state may be stale".into(),
                    );
                    self.bar
                        .suspend(|| note(printable(&format!("asking `{group}` again: {why}"))));
                    self.saver.open(group).await?
                }
            };
            if !before.has_inbox {
                return Ok((exporting, before));
            }
            let after = self.operator.ends(group).await?;
            if before.agrees_with(&after, &self.groups) {
                return Ok((exporting, before));
            }
            before = after;
        }
        bail!(
            "the inbox of `{}` keeps changing, although its senders are held",
            printable(group)
        )
    }
}
