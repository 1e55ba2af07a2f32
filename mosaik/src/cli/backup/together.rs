//! Saves linked groups so that they fit together, one [set](super::sets) after another.
//!
//! For each set, the members first make room for a clone. The backup then holds all senders, has each member clone its
//! state, and releases the senders. Only then are the clones encoded and copied, so a link waits for no more than the clones.
//!
//! Each group with an inbox counts as linked, because its first message may be in flight. So does each durable topic.
//! Its files are pinned before the holds, and copied after them.

use std::collections::{BTreeMap, BTreeSet};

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

use super::{
    access::Failure,
    keyed::Hold,
    links::{Links, warn},
    manifest::Saved,
    saver::{Saver, Stale, capture_current, check_replay, failed},
    segments,
    sets::{self, Linked},
};
use crate::{
    cli::{
        export,
        operator::fields_of,
        output::{note, printable},
        watcher,
    },
    groups::{ExportError, ReservedExport},
    outbox::operator::{Ends, Operator},
    topics::backup::{Courier, is_topic},
};

/// The most captures of one group under one hold. Only a delivery from before the holds makes a further capture necessary.
const MAX_CAPTURES: usize = 8;
/// The most times that a set is held. Only a member that fails to encode its clone makes a further hold necessary.
const MAX_HOLDS: usize = 4;
/// The number of groups that are prepared or captured at a time. The other groups can stay quiesced.
const CONCURRENT_GROUPS: usize = 8;

/// The holds of `keys` end once no remaining group concerns a key. The groups in `plain` are only named like keys.
pub(super) async fn save(
    saver: Saver<'_>,
    operator: &Operator,
    groups: &[String],
    keys: Vec<Hold>,
    plain: &BTreeSet<String>,
) -> anyhow::Result<(Vec<Saved>, Links)> {
    let mut members = VecMap::new();
    let mut known_ends = VecMap::new();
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
            Ok((member, ends)) => {
                members.insert(group.as_str(), member);
                known_ends.insert(group.as_str(), ends);
            }
            Err(error) if saver.stale.allows(group) => {
                warn(&format!("cannot hold `{group}`: {error:#}"));
                links.unheld.push(group.clone());
            }
            Err(error) => return Err(error.context(failed(group))),
        }
    }
    let mut couriers = pin_topics(saver, operator, groups, &links).await?;
    let topics = &Vec::from_iter(couriers.keys().copied());
    let saver = Saver { topics, ..saver };
    let cut = Cut {
        saver: Saver {
            stale: Stale::NONE,
            ..saver
        },
        operator,
        plain,
        families: keys.iter().map(|held| held.family.clone()).collect(),
        pace: &pace,
        groups: members.keys().copied().collect(),
        reports: survey
            .as_ref()
            .map(|survey| survey.groups())
            .unwrap_or_default(),
        bar: export::bar(0)?,
    };
    let mut saved = Box::pin(cut.save(&members, known_ends, &mut links, keys)).await?;
    drop(cut);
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

/// The groups that are captured under holds.
struct Cut<'a> {
    saver: Saver<'a>,
    operator: &'a Operator,
    /// The groups of all sets, in order.
    groups: Vec<&'a str>,
    plain: &'a BTreeSet<String>,
    /// The keyed groups that are saved whole.
    families: Vec<String>,
    pace: &'a Pace,
    /// Only a leader knows the receiver of an unused outbox.
    reports: BTreeMap<&'a str, &'a status::Group>,
    bar: ProgressBar,
}

/// Why the clones of a set were not saved.
enum CopyError {
    /// The member of the group at this position in the set has not encoded its clone. Another member may succeed.
    Unencoded(usize, ExportError),
    Lasting(anyhow::Error),
}

impl Cut<'_> {
    /// The sets take turns, because this thread blocks on the files of one set, and would delay the release of another.
    async fn save(
        &self,
        members: &VecMap<&str, PeerId>,
        mut known_ends: VecMap<&str, Ends>,
        links: &mut Links,
        mut keys: Vec<Hold>,
    ) -> anyhow::Result<Vec<Saved>> {
        for (group, ends) in known_ends.iter_mut() {
            self.address(group, ends);
        }
        let linked = Vec::from_iter(known_ends.iter().map(|(name, ends)| Linked {
            name,
            has_inbox: ends.has_inbox,
            partners: ends.partners(),
        }));
        let sets = sets::split(&linked);
        let last_with_keys = sets.iter().rposition(|set| set.concerns_keys);
        if last_with_keys.is_none() {
            try_join_all(keys.drain(..).map(Hold::release)).await?;
        }

        let mut saved = Vec::new();
        for (at, set) in sets.iter().enumerate() {
            let ending = match last_with_keys == Some(at) {
                true => std::mem::take(&mut keys),
                false => Vec::new(),
            };
            let chosen = set.groups.iter().filter_map(|group| members.get(group));
            let chosen = chosen.copied().collect();
            saved.extend(self.save_set(&set.groups, chosen, links, ending).await?);
        }
        Ok(saved)
    }

    /// `members` has a member for each group. The holds of `keys` end once the set needs no further capture.
    async fn save_set(
        &self,
        groups: &[&str],
        mut members: Vec<PeerId>,
        links: &mut Links,
        mut keys: Vec<Hold>,
    ) -> anyhow::Result<Vec<Saved>> {
        let mut holds = 1;
        loop {
            let (clones, found) = self.capture_set(groups, &members).await?;
            let (at, error) = match self.copy_set(clones, &mut keys).await {
                Ok(saved) => {
                    links.outboxes.extend(found.outboxes);
                    links.inboxes.extend(found.inboxes);
                    return Ok(saved);
                }
                Err(CopyError::Lasting(error)) => return Err(error),
                Err(CopyError::Unencoded(at, error)) => (at, Failure::Passing(error.into())),
            };
            let group = groups[at];
            if holds == MAX_HOLDS {
                return Err(anyhow::Error::from(error).context(failed(group)));
            }
            // A later clone of this group alone would not fit the others. So the whole set is captured again, once `open`
            // has found a member that can encode the state. No link is held during that search.
            self.note_retry(group, error);
            members[at] = self.saver.open(group).await?.at();
            holds += 1;
        }
    }

    /// Returns a clone of each group, and the links that those clones have.
    async fn capture_set(
        &self,
        groups: &[&str],
        members: &[PeerId],
    ) -> anyhow::Result<(Vec<ReservedExport>, Links)> {
        let reservations = groups.iter().zip(members);
        let reservations = reservations.map(|(group, member)| self.reserve(group, *member));
        let reserved = try_join_all(reservations.map(|step| self.pace.run(Box::pin(step)))).await?;

        let began = rt::now();
        let holds = self.operator.hold(groups).await;
        let holds = holds.context("cannot hold the outboxes")?;
        let captures = groups.iter().zip(reserved);
        let captures = captures.map(|(group, reserved)| self.capture(group, reserved));
        let captured = try_join_all(captures.map(|step| self.pace.run(Box::pin(step)))).await?;
        let (clones, ends): (Vec<_>, Vec<_>) = captured.into_iter().unzip();
        let has_links = ends.iter().any(|ends: &Ends| !ends.partners().is_empty());
        let links = self.read_links(groups, ends).await?;
        self.operator.disconnect();
        holds.release().await?;

        let count = groups.len();
        let millis = (rt::now() - began).as_millis();
        if has_links {
            self.bar.suspend(|| {
                note(format_args!(
                    "the links of {count} group(s) were held for {millis} ms"
                ))
            });
        }
        Ok((clones, links))
    }

    async fn reserve(&self, group: &str, member: PeerId) -> anyhow::Result<ReservedExport> {
        match self.saver.reserve(group, member).await {
            Ok(reserved) => return Ok(reserved),
            Err(error) => self.note_retry(group, error),
        }
        let attempt = async |member| self.saver.reserve(group, member).await;
        self.on_any_member(group, attempt).await
    }

    /// If the inbox has the same positions before and after a capture, the captured state has them too.
    async fn capture(
        &self,
        group: &str,
        mut reserved: ReservedExport,
    ) -> anyhow::Result<(ReservedExport, Ends)> {
        let mut before = self.operator.ends(group).await?;
        for _ in 0..MAX_CAPTURES {
            if let Err(error) = capture_current(&mut reserved).await {
                self.note_retry(group, error);
                // The member would otherwise keep a new reservation waiting for this one.
                drop(reserved);
                let attempt = async |member| {
                    let mut reserved = self.saver.reserve(group, member).await?;
                    capture_current(&mut reserved).await.map(|()| reserved)
                };
                reserved = self.on_any_member(group, attempt).await?;
            }
            if !before.has_inbox {
                return Ok((reserved, before));
            }
            let after = self.operator.ends(group).await?;
            // The groups of other sets count too, so that `read_links` sees a first message from one of them.
            if before.agrees_with(&after, &self.groups) {
                return Ok((reserved, before));
            }
            before = after;
        }
        bail!(
            "the inbox of `{}` keeps changing, although its senders are held",
            printable(group)
        )
    }

    /// Pairs the ends of a set, which must still be held.
    async fn read_links(&self, groups: &[&str], ends: Vec<Ends>) -> anyhow::Result<Links> {
        let mut links = Links::default();
        let mut all = VecMap::new();
        for (group, mut ends) in groups.iter().zip(ends) {
            if ends.has_inbox {
                links.inboxes.push((*group).to_owned());
            }
            self.address(group, &mut ends);
            all.insert(*group, ends);
        }
        let is_whole = |family: &str| self.families.iter().any(|whole| whole == family);
        let plain = self.plain;
        let is_key = |group: &str| {
            !plain.contains(group)
                && keyed::split(group).is_some_and(|(family, _)| is_whole(family))
        };
        links.outboxes = self.operator.links(&all, &is_key).await?;

        // A deployment can add or redirect an outbox after the sets were formed. Its ends were then not captured together.
        let is_in_other_set =
            |group: &str| self.groups.contains(&group) && !all.contains_key(group);
        for link in &links.outboxes {
            if let Some(to) = &link.to
                && (is_in_other_set(&link.from) || is_in_other_set(to))
            {
                bail!(
                    "a link from `{}` to `{}` has appeared meanwhile; run the command again",
                    printable(&link.from),
                    printable(to)
                );
            }
        }
        Ok(links)
    }

    /// Has all clones encoded, and copies each as soon as it is ready, because many unread exports stall a connection.
    async fn copy_set(
        &self,
        clones: Vec<ReservedExport>,
        keys: &mut Vec<Hold>,
    ) -> Result<Vec<Saved>, CopyError> {
        let copies = FuturesUnordered::new();
        let mut encodings = Vec::new();
        for (at, clone) in clones.into_iter().enumerate() {
            let (encoded, encoding) = oneshot::channel();
            encodings.push(encoding);
            copies.push(async move {
                let exporting = clone.encode().await;
                let exporting = exporting.map_err(|error| CopyError::Unencoded(at, error))?;
                // The receiver outlives this future.
                _ = encoded.send(());
                self.bar.inc_length(exporting.header().length);
                let copied = self.saver.copy(exporting, &self.bar).await;
                copied.map_err(CopyError::Lasting)
            });
        }
        let release = async {
            // After a failed encoding, the next capture needs the keys as they are. The copy returns that error.
            if try_join_all(encodings).await.is_ok() {
                let released = try_join_all(keys.drain(..).map(Hold::release)).await;
                released.map_err(CopyError::Lasting)?;
            }
            Ok(())
        };
        let (saved, ()) = try_join(copies.try_collect(), release).await?;
        Ok(saved)
    }

    async fn on_any_member(
        &self,
        group: &str,
        attempt: impl AsyncFn(PeerId) -> Result<ReservedExport, Failure>,
    ) -> anyhow::Result<ReservedExport> {
        let Saver {
            network, access, ..
        } = self.saver;
        let reserved = Box::pin(access.on_member(network, group, attempt)).await;
        reserved.map_err(|error| anyhow::Error::from(error).context(failed(group)))
    }

    fn address(&self, group: &str, ends: &mut Ends) {
        if let Some(report) = self.reports.get(group) {
            ends.address(&report.outboxes);
        }
    }

    fn note_retry(&self, group: &str, error: Failure) {
        let text = format!("asking `{group}` again: {}", anyhow::Error::from(error));
        self.bar.suspend(|| note(printable(&text)));
    }
}
