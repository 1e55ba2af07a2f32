//! Keeps a member out of elections after a power cut, until it has compared its log with the voters.
//!
//! Damage in the last commits before a power cut looks like a torn write, so the log may lack entries
//! that the member has acknowledged. With a voter that never had those entries, the member would form
//! a majority without them. So the member first asks all voters for the ends of their logs. It then
//! neither campaigns nor votes for a log behind any answer.
//!
//! The question is a pre-vote that no member grants, so released versions answer it too. The member
//! follows a leader all the while.
//!
//! A member whose leader names an acknowledged entry that the log lacks is restricted in the same way.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use mosaik_base::{
    id::MemberId,
    rt::{self, Instant, join_all, lock, watch},
};

use super::status::Status;
use crate::proto::{log_id::LogId, membership::quorum};

/// How long the member waits for the other voters, from the time that an election is possible.
const WAIT: Duration = Duration::from_secs(5);
/// How long the answers count, from the same time. The voter with the longest log may fail before it
/// is elected, and must not stop a majority.
const LIMIT: Duration = Duration::from_secs(15);
/// Interval at which voters that have not answered are asked again.
const RETRY: Duration = Duration::from_millis(50);

/// The restriction on a member's part in elections. By default there is none.
#[derive(Debug, Default)]
pub(super) struct Caution {
    stance: Mutex<Stance>,
    /// The last entry that the member has acknowledged and then lost.
    lost: Mutex<Option<LogId>>,
    /// Whether another member has campaigned.
    has_candidate: AtomicBool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stance {
    /// The member waits for answers.
    Abstains,
    /// A candidate's log must reach this entry.
    Requires(LogId),
    #[default]
    Unrestricted,
}

impl Caution {
    /// If the log may lack acknowledged entries, abstains until [`survey`] has compared the logs.
    pub(super) fn new(may_lack_entries: bool) -> Self {
        let stance = if may_lack_entries {
            Stance::Abstains
        } else {
            Stance::Unrestricted
        };
        Self {
            stance: Mutex::new(stance),
            lost: Mutex::default(),
            has_candidate: AtomicBool::new(false),
        }
    }

    /// Whether the member may support a candidate whose log ends at `last`, itself included.
    pub(super) fn allows(&self, last: Option<LogId>) -> bool {
        if last < *lock(&self.lost) {
            return false;
        }
        match self.stance() {
            Stance::Abstains => false,
            Stance::Requires(least) => last >= Some(least),
            Stance::Unrestricted => true,
        }
    }

    /// Records that the leader counts on an entry which the log lacks. The member then votes as if it had the entry.
    pub(super) fn note_lost(&self, entry: Option<LogId>) {
        let mut lost = lock(&self.lost);
        *lost = entry.max(*lost);
    }

    /// Records a campaign. The local membership may be so old that its majority never answers.
    pub(super) fn saw_candidate(&self) {
        self.has_candidate.store(true, Ordering::Relaxed);
    }

    fn stance(&self) -> Stance {
        *lock(&self.stance)
    }

    /// Describes the restriction, if there is one. `own` is the end of the local log.
    pub(super) fn describe(&self, own: Option<LogId>) -> Option<String> {
        if let Some(lost) = lock(&self.lost).filter(|lost| own < Some(*lost)) {
            return Some(format!(
                "this member has lost entry {lost}, and votes only for a log that reaches it"
            ));
        }
        match self.stance() {
            Stance::Abstains => Some(format!(
                "after a power cut, this member votes once all voters have answered, or {} s after a majority has",
                WAIT.as_secs()
            )),
            Stance::Requires(least) => Some(format!(
                "after a power cut, this member votes only for a log that reaches entry {least}, as another voter's does"
            )),
            Stance::Unrestricted => None,
        }
    }
}

/// Asks the voters until the restriction ends. `ask` returns the end of a voter's log, or `None` if
/// the voter does not answer.
pub(super) async fn survey<F: Future<Output = Option<Option<LogId>>> + Send>(
    caution: Arc<Caution>,
    me: MemberId,
    status: watch::Receiver<Status>,
    ask: impl Fn(MemberId) -> F,
) {
    let mut answered = BTreeSet::from([me]);
    let mut longest = None;
    let mut since = None::<Instant>;
    while caution.stance() != Stance::Unrestricted {
        let membership = status.borrow().membership.clone();
        let voters = membership
            .iter()
            .flat_map(|known| known.configs().flatten());
        let voters: BTreeSet<MemberId> = voters.copied().collect();
        let asked: Vec<MemberId> = voters.difference(&answered).copied().collect();
        let answers: Vec<F> = asked.iter().copied().map(&ask).collect();
        for (voter, answer) in asked.into_iter().zip(join_all(answers).await) {
            if let Some(last) = answer {
                answered.insert(voter);
                longest = longest.max(last);
            }
        }
        let has_majority = membership.is_some_and(|known| quorum(&known, &answered).reached());
        if has_majority || caution.has_candidate.load(Ordering::Relaxed) {
            since.get_or_insert_with(rt::now);
        }
        let (leader, own) = {
            let status = status.borrow();
            (status.leader, status.last)
        };
        // A leader holds all acknowledged entries, so its answer stands for all voters.
        let is_complete = (has_majority && voters.is_subset(&answered))
            || leader.is_some_and(|leader| answered.contains(&leader));
        let waited = since.map_or(Duration::ZERO, |since| rt::now().duration_since(since));
        *lock(&caution.stance) = decide(is_complete, waited, own, longest);
        rt::sleep(RETRY).await;
    }
}

/// `own` is the end of the local log, and `longest` the greatest answer.
fn decide(
    is_complete: bool,
    waited: Duration,
    own: Option<LogId>,
    longest: Option<LogId>,
) -> Stance {
    match longest {
        _ if !is_complete && waited < WAIT => Stance::Abstains,
        Some(least) if own < longest && waited < LIMIT => Stance::Requires(least),
        _ => Stance::Unrestricted,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restriction_follows_answers_and_ends_in_time() {
        let id = |term, index| LogId { term, index };
        let own = id(2, 10);
        let longer = id(2, 11);
        for (is_complete, waited, longest, expected) in [
            (false, Duration::ZERO, None, Stance::Abstains),
            (false, WAIT / 2, Some(longer), Stance::Abstains),
            (false, WAIT, Some(longer), Stance::Requires(longer)),
            (true, Duration::ZERO, Some(longer), Stance::Requires(longer)),
            (true, WAIT, Some(id(3, 5)), Stance::Requires(id(3, 5))),
            (true, Duration::ZERO, Some(id(1, 20)), Stance::Unrestricted),
            (true, Duration::ZERO, None, Stance::Unrestricted),
            (false, WAIT, Some(own), Stance::Unrestricted),
            (false, LIMIT, Some(longer), Stance::Unrestricted),
        ] {
            let stance = decide(is_complete, waited, Some(own), longest);
            assert_eq!(stance, expected, "{is_complete} {waited:?} {longest:?}");
        }
    }
}
