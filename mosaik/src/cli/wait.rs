//! `mosaik group wait`: waits until a group's members have caught up, and shows their progress.

use std::{collections::BTreeSet, fmt::Write as _, future, time::Duration};

use anyhow::{Context as _, bail};
use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use mosaik_base::{
    compact::VecMap,
    id::{GroupId, PeerId, keyed::directory_name},
    rt,
    status::suggest,
};
use serde_json::json;

use super::{
    args::Wait,
    keyed::{self, Family},
    names, node,
    output::{note, print, printable},
    peers::settled,
    signal::{End, Interrupt},
    waiting::{self, QUIET, announced},
};
use crate::{
    groups::{GroupReport, MemberReport, MemberRole, RepairError},
    network::Network,
};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The least time between two lines about the members that are awaited.
const NOTICE_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of comparisons, if a voter does not answer or is busy.
const ATTEMPTS: u32 = 3;
/// The pause between two comparisons.
const RETRY: Duration = Duration::from_secs(1);
/// Progress templates for members with and without a state.
const BAR: &str = "{spinner} {prefix} {wide_bar} {pos} of {len} entries, {eta} left";
const SPINNER: &str = "{spinner} {prefix} {msg}";

pub(super) async fn run(args: Wait, interrupt: &Interrupt) -> anyhow::Result<End> {
    let began = rt::now();
    let builder = node::builder(&args.network.name, &args.node, 0)?;
    node::with(builder, interrupt, |network| async move {
        // The hosts of a keyed group may start after this command.
        let is_keyed = async {
            while !keyed::means_all_keys(&network, &args.group) {
                rt::sleep(POLL_INTERVAL).await;
            }
            settled(&network).await;
        };
        tokio::select! {
            biased;
            () = is_keyed => Box::pin(all_keys(&network, &args, began)).await?,
            result = Box::pin(one_group(&network, &args, &args.group, began)) => result?,
        }
        Ok(End::Done)
    })
    .await
}

async fn all_keys(network: &Network, args: &Wait, began: rt::Instant) -> anyhow::Result<()> {
    let family = Family::new(network, &args.group, args.key.get(), args.timeout);
    one_group(network, args, &directory_name(&args.group), began)
        .await
        .with_context(|| family.unlisted())?;
    let groups = family.listed().await?;
    family
        .each(&groups, &|group| {
            Box::pin(one_group(network, args, group, began))
        })
        .await
}

async fn one_group(
    network: &Network,
    args: &Wait,
    group: &str,
    began: rt::Instant,
) -> anyhow::Result<()> {
    let mut catch_up = CatchUp {
        is_one_of_many: group != args.group,
        ..CatchUp::default()
    };
    let mut is_comparing = false;
    let waiting = Box::pin(async {
        if !catch_up.is_one_of_many {
            search(network, group, &mut catch_up).await?;
        }
        catch_up.forget_goal();
        catch_up.has_searched = true;
        for attempt in 1.. {
            let (_, report) = wait(network, group, &mut catch_up).await?;
            is_comparing = true;
            let what = format!("the members of `{group}` to compare their states");
            match announced(what, compare(network, args, &report)).await? {
                None => break,
                Some(why) if attempt == ATTEMPTS => bail!("{}", printable(&why)),
                Some(_) => rt::sleep(RETRY).await,
            }
            is_comparing = false;
        }
        is_comparing = false;
        // A member may have been repaired meanwhile.
        let (version, _) = wait(network, group, &mut catch_up).await?;
        anyhow::Ok(version)
    });
    let version = match args.timeout {
        None => waiting.await?,
        Some(limit) => {
            let left = limit.saturating_sub(rt::now().duration_since(began));
            match rt::timeout(left, waiting).await {
                Ok(version) => version?,
                Err(_) if is_comparing => {
                    bail!("not compared within {limit:?}: the members have caught up")
                }
                Err(_) => {
                    let missing = missing(network, group, &catch_up);
                    bail!("not caught up within {limit:?}: {missing}")
                }
            }
        }
    };
    if args.json {
        let caught_up = json!({ "group": group, "version": version });
        print([caught_up.to_string()])?;
    }
    note(format_args!(
        "all members of `{}` have caught up to version {version}",
        printable(group)
    ));
    Ok(())
}

/// Waits until discovery has found the peers. A time-out names the members that are known by then.
async fn search(network: &Network, group: &str, catch_up: &mut CatchUp) -> anyhow::Result<()> {
    let polling = async {
        wait(network, group, catch_up).await?;
        // An undiscovered member may still be behind.
        future::pending::<anyhow::Result<()>>().await
    };
    tokio::select! {
        biased;
        () = settled(network) => Ok(()),
        failed = polling => failed,
    }
}

/// Compares the members' states, because a member that has just started may not have passed a mark yet.
/// Returns the reason if another attempt is needed.
async fn compare(
    network: &Network,
    args: &Wait,
    report: &GroupReport,
) -> anyhow::Result<Option<String>> {
    let prefix = keyed::prefix(&args.group, &report.name);
    let key = args.key.get();
    let found = match network.groups().verify(&report.name, key).await {
        Ok(found) => found,
        // To wait needs no key.
        Err(error @ RepairError::Refused(_)) if key.is_none() => {
            let text = error.to_string();
            let why = printable(&text);
            note(format_args!("{prefix}the members were not compared: {why}"));
            return Ok(None);
        }
        Err(error @ RepairError::Refused(_)) => return Err(error.into()),
        Err(error) => return Ok(Some(format!("not compared: {error}"))),
    };
    let version = found.version;
    let voters = voters(report);
    let mut digests = BTreeSet::new();
    for (peer, digest) in &found.members {
        match digest {
            Ok(digest) => drop(digests.insert(digest)),
            Err(why) if voters.contains(peer) && !found.other_releases.contains(peer) => {
                return Ok(Some(format!("not compared: {} {why}", peer.short())));
            }
            Err(why) => {
                let peer = peer.short();
                let why = printable(why);
                note(format_args!("{prefix}{peer} was not compared: it {why}"));
            }
        }
    }
    if digests.is_empty() {
        return Ok(Some("not compared: no member has the latest state".into()));
    }
    // The comparison has made the leader set a mark, which starts a repair.
    Ok((digests.len() > 1).then(|| {
        let verify = suggest("group verify {}", &[&report.name]);
        format!("the members differ at version {version}; see {verify}")
    }))
}

/// Fails if a voter has stopped for good, and so cannot catch up.
fn check_voters(report: &GroupReport) -> anyhow::Result<()> {
    // A stopped member reports no membership, so no voter is known if all have stopped.
    waiting::check_report(report)?;
    let voters = voters(report);
    report
        .parts
        .iter()
        .filter(|part| voters.contains(&part.peer))
        .try_for_each(waiting::check_running)
}

fn voters(report: &GroupReport) -> Vec<PeerId> {
    let places = report.best().into_iter().flat_map(|best| &best.members);
    places
        .filter(|place| place.voter)
        .map(|place| place.peer)
        .collect()
}

/// Describes the members that have not caught up.
fn missing(network: &Network, group: &str, catch_up: &CatchUp) -> String {
    let catalog = network.discovery().catalog();
    let id = GroupId::from_name(group);
    let known = catalog.iter().any(|entry| entry.group(id).is_some());
    if known && catch_up.members.is_empty() {
        return "its members have not answered yet".into();
    }
    catch_up.missing()
}

/// Waits until all members have caught up, and returns the version that they reached, with the last report.
async fn wait(
    network: &Network,
    group: &str,
    catch_up: &mut CatchUp,
) -> anyhow::Result<(u64, GroupReport)> {
    let mut bars = Bars::default();
    let mut next_notice = rt::now() + QUIET;
    loop {
        // The report fails until a member has been discovered.
        if let Ok(report) = network.groups().report(group).await {
            let repaired =
                |member: &MemberReport| Some((member.peer, member.repaired()?.to_owned()));
            let repaired = report.answers().find_map(repaired);
            if let Some((peer, why)) = repaired {
                bars.clear();
                bail!("{} was {why}", peer.short());
            }
            if catch_up.has_searched {
                check_voters(&report).inspect_err(|_| bars.clear())?;
            }
            catch_up.update(&report);
            if !catch_up.is_one_of_many {
                bars.show(catch_up)?;
            }
            if let Some(version) = catch_up.reached() {
                bars.clear();
                return Ok((version, report));
            }
        }
        if rt::now() >= next_notice {
            let missing = missing(network, group, catch_up);
            if missing != catch_up.last_notice {
                bars.all
                    .suspend(|| note(printable(&format!("waiting for `{group}`: {missing}"))));
                catch_up.last_notice = missing;
                next_notice = rt::now() + NOTICE_INTERVAL;
            }
        }
        rt::sleep(POLL_INTERVAL).await;
    }
}

/// The members' progress toward the version that the group had applied at the first poll.
///
/// The goal is fixed, because a member of a busy group never has all the latest commands.
#[derive(Debug, Default)]
struct CatchUp {
    /// Whether the group belongs to a keyed group. The bars of its keys would overwrite each other.
    is_one_of_many: bool,
    /// Whether discovery has settled. Until then, the only known member may be one that the group has replaced.
    has_searched: bool,
    last_notice: String,
    goal: Option<Goal>,
    /// The version of each member when it was first seen.
    from: VecMap<PeerId, u64>,
    members: VecMap<PeerId, MemberProgress>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Goal {
    charter: [u8; 16],
    version: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum MemberProgress {
    /// The member is online and has reached the goal.
    Reached,
    /// The member has applied `done` of the `all` entries that it lacked.
    Behind { done: u64, all: u64 },
    /// The reason why the member is not ready, such as having no state of this charter.
    Waits(String),
}

impl CatchUp {
    /// Makes the next poll set a new goal. Keeps the members, so that a timeout can name them.
    fn forget_goal(&mut self) {
        self.goal = None;
        self.from.clear();
    }

    fn update(&mut self, report: &GroupReport) {
        let best = report.best().filter(|best| best.online);
        let goal = best.and_then(|best| {
            let charter = best.charter?;
            let version = best.version?;
            Some(Goal { charter, version })
        });
        match (self.goal, goal) {
            // The group continues under a different charter.
            (Some(known), Some(goal)) if known.charter != goal.charter => {
                self.from.clear();
                self.goal = Some(goal);
            }
            (None, goal) => self.goal = goal,
            _ => {}
        }
        self.members.clear();
        let voters = voters(report);
        let votes = |peer| voters.contains(peer);
        for part in &report.parts {
            let progress = match &part.answer {
                Ok(reported)
                    if votes(&part.peer)
                        && let Some(why) = reported.sickness() =>
                {
                    MemberProgress::Waits(format!("is sick: {why}"))
                }
                Ok(reported) if let Some(why) = reported.changed_by_restart() => {
                    MemberProgress::Waits(format!("reports that {why}"))
                }
                Ok(reported) if reported.role == MemberRole::Ended => continue,
                Ok(reported) => self.progress(reported),
                Err(why) => MemberProgress::Waits(format!("does not answer: {why}")),
            };
            self.members.insert(part.peer, progress);
        }
        // A missing voter is treated like a voter that does not answer.
        let places = best.map(|best| best.members.as_slice()).unwrap_or_default();
        for place in places.iter().filter(|place| place.voter) {
            let gone = || MemberProgress::Waits("was not found".into());
            self.members.entry(place.peer).or_insert_with(gone);
        }
    }

    fn progress(&mut self, reported: &MemberReport) -> MemberProgress {
        let Some(goal) = self.goal else {
            return MemberProgress::Waits(format!("is {}; the group is not online", reported.role));
        };
        let version = match reported.version {
            // Versions of different charters cannot be compared.
            Some(version) if reported.charter == Some(goal.charter) => version,
            _ => return MemberProgress::Waits(format!("is {}", reported.role)),
        };
        let from = *self.from.entry(reported.peer).or_insert(version);
        if version >= goal.version && reported.online {
            match reported.incomplete() {
                Some(note) => MemberProgress::Waits(format!("is {note}")),
                None => MemberProgress::Reached,
            }
        } else if version >= goal.version {
            MemberProgress::Waits(format!("is {}, not online", reported.role))
        } else {
            MemberProgress::Behind {
                done: version.saturating_sub(from),
                all: goal.version.saturating_sub(from),
            }
        }
    }

    /// Returns the goal version once all members have reached it.
    fn reached(&self) -> Option<u64> {
        let goal = self.goal?;
        if self.members.is_empty() {
            return None;
        }
        let mut members = self.members.values();
        members
            .all(|member| *member == MemberProgress::Reached)
            .then_some(goal.version)
    }

    /// Describes the members that have not caught up.
    fn missing(&self) -> String {
        let mut text = String::new();
        for (peer, progress) in &self.members {
            let gap = if text.is_empty() { "" } else { "; " };
            // Writing to a `String` cannot fail.
            let _ = match progress {
                MemberProgress::Reached => Ok(()),
                MemberProgress::Behind { done, all } => {
                    write!(text, "{gap}{} has {done} of {all} entries", peer.short())
                }
                MemberProgress::Waits(why) => write!(text, "{gap}{} {why}", peer.short()),
            };
        }
        if text.is_empty() {
            text.push_str("no node that takes part is known");
        }
        text
    }
}

/// One progress bar per member, visible only if standard error is a terminal.
#[derive(Default)]
struct Bars {
    all: MultiProgress,
    bars: VecMap<PeerId, ProgressBar>,
}

impl Bars {
    fn show(&mut self, catch_up: &CatchUp) -> anyhow::Result<()> {
        for (peer, progress) in &catch_up.members {
            let bar = self.bars.entry(*peer).or_insert_with(|| {
                let bar = self.all.add(ProgressBar::new(0));
                bar.with_prefix(names::known().label(*peer))
            });
            match progress {
                MemberProgress::Reached => {
                    bar.set_style(ProgressStyle::with_template(SPINNER)?);
                    bar.set_message("has caught up");
                }
                MemberProgress::Waits(why) => {
                    bar.set_style(ProgressStyle::with_template(SPINNER)?);
                    bar.set_message(why.clone());
                }
                MemberProgress::Behind { done, all } => {
                    bar.set_style(ProgressStyle::with_template(BAR)?);
                    bar.set_length(*all);
                    bar.set_position(*done);
                }
            }
            bar.tick();
        }
        self.bars.retain(|peer, bar| {
            let stays = catch_up.members.contains_key(peer);
            if !stays {
                bar.finish_and_clear();
            }
            stays
        });
        Ok(())
    }

    fn clear(&self) {
        for bar in self.bars.values() {
            bar.finish_and_clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::{Part, Place};

    const C: [u8; 16] = [1; 16];
    const D: [u8; 16] = [2; 16];

    fn peer(n: u8) -> PeerId {
        PeerId::from_bytes([n; 32])
    }

    /// The report of online voter `n` in a group of three, in which peer 1 leads.
    fn voter_report(n: u8, charter: [u8; 16], version: u64) -> MemberReport {
        let place = |n| Place {
            peer: peer(n),
            boot: 7,
            voter: true,
            behind: None,
        };
        MemberReport {
            peer: peer(n),
            boot: 7,
            role: MemberRole::Voter,
            online: true,
            leader: Some(peer(1)),
            term: Some(1),
            charter: Some(charter),
            version: Some(version),
            behind: 0,
            durable: true,
            development: false,
            resting: false,
            members: (1..4).map(place).collect(),
            notes: Vec::new(),
            conditions: Default::default(),
        }
    }

    fn update(catch_up: &mut CatchUp, reported: Vec<MemberReport>) {
        let parts = reported.into_iter().map(|reported| Part {
            peer: reported.peer,
            writer: true,
            answer: Ok(reported),
        });
        catch_up.update(&GroupReport {
            name: "g".into(),
            id: GroupId::from_name("g"),
            parts: parts.collect(),
        });
    }

    #[test]
    fn goal_is_fixed_at_first_poll() {
        let mut catch_up = CatchUp::default();
        update(
            &mut catch_up,
            vec![
                voter_report(1, C, 100),
                voter_report(2, C, 40),
                voter_report(3, C, 100),
            ],
        );
        assert_eq!(
            catch_up.members[&peer(2)],
            MemberProgress::Behind { done: 0, all: 60 }
        );
        assert_eq!(catch_up.reached(), None);
        update(
            &mut catch_up,
            vec![
                voter_report(1, C, 500),
                voter_report(2, C, 70),
                voter_report(3, C, 500),
            ],
        );
        assert_eq!(
            catch_up.members[&peer(2)],
            MemberProgress::Behind { done: 30, all: 60 }
        );
        assert_eq!(
            catch_up.missing(),
            format!("{} has 30 of 60 entries", peer(2).short())
        );
        update(
            &mut catch_up,
            vec![
                voter_report(1, C, 900),
                voter_report(2, C, 100),
                voter_report(3, C, 900),
            ],
        );
        assert_eq!(catch_up.reached(), Some(100));
    }

    #[test]
    fn missing_or_offline_member_is_awaited() {
        let mut catch_up = CatchUp::default();
        assert_eq!(catch_up.missing(), "no node that takes part is known");
        update(&mut catch_up, Vec::new());
        assert_eq!(catch_up.reached(), None);
        // A voter that is not even in the catalog.
        update(
            &mut catch_up,
            vec![voter_report(1, C, 9), voter_report(2, C, 9)],
        );
        assert_eq!(
            catch_up.members[&peer(3)],
            MemberProgress::Waits("was not found".into())
        );
        assert_eq!(catch_up.reached(), None);
        let opening = MemberReport {
            role: MemberRole::Opening,
            charter: None,
            version: None,
            online: false,
            ..voter_report(3, C, 0)
        };
        update(
            &mut catch_up,
            vec![voter_report(1, C, 9), voter_report(2, C, 9), opening],
        );
        assert_eq!(
            catch_up.members[&peer(3)],
            MemberProgress::Waits("is opening".into())
        );
        let cut_off = MemberReport {
            online: false,
            ..voter_report(3, C, 9)
        };
        update(
            &mut catch_up,
            vec![voter_report(1, C, 9), voter_report(2, C, 9), cut_off],
        );
        assert_eq!(catch_up.reached(), None);
        let mut incomplete = voter_report(3, C, 9);
        incomplete.conditions.incomplete = Some("incomplete: it lacks 2 segment(s)".into());
        update(
            &mut catch_up,
            vec![voter_report(1, C, 9), voter_report(2, C, 9), incomplete],
        );
        assert!(
            catch_up
                .missing()
                .ends_with("is incomplete: it lacks 2 segment(s)")
        );
        let ended = MemberReport {
            role: MemberRole::Ended,
            ..voter_report(4, C, 0)
        };
        let all = vec![
            voter_report(1, C, 9),
            voter_report(2, C, 9),
            voter_report(3, C, 9),
            ended,
        ];
        update(&mut catch_up, all);
        assert_eq!(catch_up.reached(), Some(9));
    }

    #[test]
    fn goal_needs_online_group_and_follows_charter() {
        let mut catch_up = CatchUp::default();
        let alone = MemberReport {
            online: false,
            leader: None,
            ..voter_report(1, C, 50)
        };
        update(&mut catch_up, vec![alone]);
        assert_eq!(catch_up.goal, None);
        assert_eq!(
            catch_up.members[&peer(1)],
            MemberProgress::Waits("is voter; the group is not online".into())
        );
        let all = |charter, version| (1..4).map(|n| voter_report(n, charter, version)).collect();
        update(&mut catch_up, all(C, 50));
        assert_eq!(catch_up.reached(), Some(50));
        update(&mut catch_up, all(D, 7));
        assert_eq!(catch_up.reached(), Some(7));
    }
}
