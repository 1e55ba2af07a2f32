//! The links of a backup, as its manifest records them.

use mosaik_base::compact::VecSet;
use serde::{Deserialize, Serialize};

use crate::{
    cli::output::{note, printable},
    outbox::operator::SavedLink,
};

/// Empty in a backup without links, whose manifest then has no such field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Links {
    pub(super) outboxes: Vec<SavedLink>,
    /// The saved groups to which an outbox without a known receiver may send.
    pub(super) inboxes: Vec<String>,
    /// The linked groups that `--allow-stale` has saved without a hold and without positions.
    pub(super) unheld: Vec<String>,
}

impl Links {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Warns of each link that does not fit or cannot be checked. Returns the number of links that do not fit.
    pub(super) fn check(&self) -> usize {
        for group in &self.unheld {
            warn(&format!(
                "`{group}` was saved without a hold, so its links may wait or lack messages after a restore"
            ));
        }
        let mut misfits = 0;
        for link in &self.outboxes {
            let Some(to) = &link.to else { continue };
            let warn_of_missing = |group: &str| {
                warn(&format!(
                    "{} may wait after a restore, because the backup has no position of `{group}`",
                    name(link, to)
                ));
            };
            let Some(sent) = &link.sender else {
                warn_of_missing(&link.from);
                continue;
            };
            let Some(applied) = &link.receiver else {
                warn_of_missing(to);
                continue;
            };
            if !link.fits() {
                misfits += 1;
                let position = match applied.number {
                    0 if sent.dropped == 0 => {
                        "the link has started again at the receiver, or has another receiver".into()
                    }
                    number => {
                        format!("the sender lacks the receiver's position at message {number}")
                    }
                };
                warn(&format!(
                    "{} does not fit, and waits after a restore: {position}; the sender has sent {}, and dropped {}",
                    name(link, to),
                    sent.last,
                    sent.dropped
                ));
            }
        }
        misfits
    }

    /// Whether the backup lacks the position of an end.
    pub(super) fn has_unchecked(&self) -> bool {
        let mut known = self.outboxes.iter().filter(|link| link.to.is_some());
        !self.unheld.is_empty()
            || known.any(|link| link.sender.is_none() || link.receiver.is_none())
    }

    /// Warns of each link of which a restore names only one end.
    pub(super) fn warn_of_halves(&self, named: &[String]) {
        for link in &self.outboxes {
            if let Some(to) = &link.to
                && named.contains(to) != named.contains(&link.from)
            {
                warn(&format!(
                    "only one end of {} is named; it may wait for an operator unless both are restored in one run",
                    name(link, to)
                ));
            }
        }
    }

    /// The groups whose saved states may have a hold.
    pub(super) fn senders(&self) -> VecSet<&String> {
        let held = self.outboxes.iter().filter(|link| link.sender.is_some());
        held.map(|link| &link.from).chain(&self.unheld).collect()
    }

    /// The saved groups that may receive from a sender.
    pub(super) fn receivers(&self, sender: &str, keys: &[&str]) -> impl Iterator<Item = &String> {
        let links = Vec::from_iter(self.outboxes.iter().filter(|link| link.from == sender));
        self.inboxes.iter().filter(move |inbox| {
            links
                .iter()
                .any(|link| link.may_reach(inbox, keys.contains(&inbox.as_str())))
        })
    }

    /// The links of a sender that may lead to a receiver.
    pub(super) fn between(
        &self,
        sender: &str,
        receiver: &str,
        keys: &[&str],
    ) -> impl Iterator<Item = &SavedLink> {
        self.outboxes.iter().filter(move |link| {
            link.from == sender && link.may_reach(receiver, keys.contains(&receiver))
        })
    }
}

fn name(link: &SavedLink, to: &str) -> String {
    format!("the link `{}` from `{}` to `{to}`", link.outbox, link.from)
}

pub(super) fn warn(text: &str) {
    note(format_args!("warning: {}", printable(text)));
}
