//! Reads both ends of the links among held groups, for the manifest of a backup.

use futures::future::try_join_all;
use mosaik_base::{
    compact::VecMap,
    id::keyed::{self, group_name},
    status::OutboxStatus,
};
use serde::{Deserialize, Serialize};

use super::{handle::Operator, view::OperatorError};
use crate::outbox::{
    message::{Change, Listing, Order, RECEIPT, TO_KEYS},
    presence::is_absent,
    state::{
        inbox::Receipt,
        lanes::split_lane,
        ledger::Head,
        position::{EffectKey, Position},
        restart::compared_position,
    },
};

/// One link of a backup. The JSON is part of the manifest's format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SavedLink {
    pub(crate) from: String,
    pub(crate) outbox: String,
    /// `None` if the outbox has never tried to deliver, and its leader gave no status. Also `None` for an outbox with lanes, each
    /// of which is a link of its own.
    pub(crate) to: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_lanes: bool,
    /// `None` if this end was not captured under the holds.
    pub(crate) sender: Option<Sent>,
    /// `None` if this end was not captured under the holds.
    pub(crate) receiver: Option<Applied>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Sent {
    pub(crate) dropped: u64,
    /// The last message just before the capture. The state may have later messages.
    pub(crate) last: u64,
    /// The sender's stamp for the receiver's number, if it has one.
    pub(crate) stamp: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Applied {
    pub(crate) number: u64,
    pub(crate) stamp: String,
}

impl SavedLink {
    pub(crate) fn may_reach(&self, group: &str, is_key: bool) -> bool {
        match &self.to {
            Some(to) => to == group,
            None => is_key || !self.has_lanes,
        }
    }

    fn position(&self) -> Option<Position> {
        let applied = self.receiver.as_ref()?;
        Some(Position {
            number: applied.number,
            stamp: u128::from_str_radix(&applied.stamp, 16).ok()?,
        })
    }

    /// The receiver's position, if that is a clean start for which a restore can vouch.
    fn clean_start(&self) -> Option<Position> {
        let is_named = |at: &Position| at.is_clean_start() && *at != Position::UNNAMED_START;
        self.position().filter(is_named)
    }

    /// Whether both links are the same outbox, or lanes of the same outbox.
    fn shares_outbox_with(&self, other: &Self) -> bool {
        self.from == other.from && split_lane(&self.outbox).0 == split_lane(&other.outbox).0
    }

    /// Whether both ends were captured, and the sender has the receiver's position.
    pub(crate) fn fits(&self) -> bool {
        let ends = self.sender.as_ref().zip(self.receiver.as_ref());
        ends.is_some_and(|(sent, applied)| {
            (sent.dropped..=sent.last).contains(&applied.number)
                && sent.stamp.as_ref() == Some(&applied.stamp)
        })
    }
}

/// The ends of links that one group has at one time.
pub(crate) struct Ends {
    listing: Listing,
    pub(crate) has_inbox: bool,
}

/// The other end of a link.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Partner<'a> {
    Group(&'a str),
    /// Any key of this keyed group, or of any keyed group if no lane names one yet.
    Keys(Option<&'a str>),
    /// Any group with an inbox, because the outbox has not found its receiver yet.
    Unknown,
}

impl Ends {
    /// The receivers of the outboxes, and the senders that the inbox knows.
    pub(crate) fn partners(&self) -> Vec<Partner<'_>> {
        let family_of = |outbox: &str| {
            let lanes = self
                .heads()
                .filter(|head| split_lane(&head.name).0 == outbox);
            let mut keys = lanes.filter_map(|lane| keyed::split(&lane.receiver));
            keys.next().map(|(family, _)| family)
        };
        let receivers = self.heads().map(|head| match head.receiver.as_str() {
            "" => Partner::Unknown,
            TO_KEYS => Partner::Keys(family_of(&head.name)),
            to => Partner::Group(to),
        });
        let inbox = self.listing.inbox.iter();
        let senders = inbox.map(|((from, _), _)| Partner::Group(from));
        receivers.chain(senders).collect()
    }

    /// Whether the inbox has the same positions for these senders.
    pub(crate) fn agrees_with(&self, other: &Self, senders: &[&str]) -> bool {
        let [own, other] = [self, other].map(|ends| {
            let links = ends.listing.inbox.iter();
            links
                .filter(|((from, _), _)| senders.contains(&from.as_str()))
                .map(|(id, progress)| (id, progress.position))
        });
        own.eq(other)
    }

    /// Whether an outbox has not stored its receiver yet.
    pub(crate) fn lacks_receiver(&self) -> bool {
        self.heads().any(|head| head.receiver.is_empty())
    }

    /// Takes the missing receivers from the leader's status.
    pub(crate) fn address(&mut self, reported: &[OutboxStatus]) {
        for head in self
            .listing
            .outboxes
            .iter_mut()
            .map(|listed| &mut listed.head)
        {
            if head.receiver.is_empty() {
                let (name, key) = split_lane(&head.name);
                let status = reported.iter().find(|status| status.name == name);
                if let Some(to) = status.and_then(|status| status.to.as_ref()) {
                    head.receiver = key.map_or_else(|| to.clone(), |key| group_name(to, key));
                }
            }
        }
    }

    fn backlog(&self, outbox: &str) -> Option<u64> {
        let mut all = self.listing.outboxes.iter();
        all.find(|listed| listed.head.name == outbox)
            .map(|listed| listed.backlog)
    }

    fn applied(&self, from: &str, outbox: &str) -> Option<Position> {
        let found = self
            .listing
            .inbox
            .iter()
            .find(|(id, _)| id.0 == from && id.1 == outbox);
        found.map(|(_, progress)| compared_position(&progress.reported()))
    }

    /// Leaves out an unused field that has the name of a renamed outbox.
    fn heads(&self) -> impl Iterator<Item = &Head> {
        let all = self.listing.outboxes.iter();
        let links = all
            .clone()
            .filter(|listed| listed.is_link)
            .map(|listed| &listed.head);
        links.filter(move |own| {
            own.last.number > 0
                || !all.clone().any(|other| {
                    other.head.name == own.name && other.head.last.number > own.last.number
                })
        })
    }
}

impl Operator {
    pub(crate) async fn ends(&self, group: &str) -> Result<Ends, OperatorError> {
        let connection = self.connect(group).await?;
        Ok(Ends {
            listing: connection.list().await?,
            has_inbox: connection.fields.receives,
        })
    }

    /// Pairs the ends of these groups, which must still be held. `is_key` accepts the keys of the keyed groups that are saved whole.
    pub(crate) async fn links(
        &self,
        groups: &VecMap<&str, Ends>,
        is_key: &(dyn Fn(&str) -> bool + Sync),
    ) -> Result<Vec<SavedLink>, OperatorError> {
        // No live node has a key after its deletion.
        let is_gone = |group: &str| is_key(group) && is_absent(&self.settings.groups, group);
        let sent = groups
            .iter()
            .flat_map(|(from, ends)| ends.heads().map(|head| self.link(from, head, groups)));
        let mut links = try_join_all(sent).await?;
        // The positions of a deleted key stay in the other states, and concern no restore.
        links.retain(|link| {
            let backlog = || groups.get(link.from.as_str())?.backlog(&link.outbox);
            let (_, key) = split_lane(&link.outbox);
            link.receiver.is_some()
                || key.is_none()
                || !link.to.as_ref().is_some_and(|to| is_gone(to))
                || backlog() != Some(0)
        });
        for (to, ends) in groups {
            for ((from, outbox), progress) in &ends.listing.inbox {
                let at = compared_position(&progress.reported());
                let sender = match (groups.get(from.as_str()), split_lane(outbox)) {
                    (None, _) if !is_gone(from) => None,
                    // The sender has gone back to a time before this lane.
                    (Some(sender), (trunk, Some(_)))
                        if sender.backlog(trunk).is_some() && sender.backlog(outbox).is_none() =>
                    {
                        let own = match self.starts_at(from, outbox, at).await? {
                            true => at,
                            false => Position::default(),
                        };
                        Some(Sent {
                            dropped: 0,
                            last: 0,
                            stamp: Some(applied(own).stamp),
                        })
                    }
                    _ => continue,
                };
                links.push(SavedLink {
                    from: from.clone(),
                    outbox: outbox.clone(),
                    to: Some((*to).into()),
                    has_lanes: false,
                    sender,
                    receiver: Some(applied(at)),
                });
            }
        }
        Ok(links)
    }

    async fn link(
        &self,
        from: &str,
        head: &Head,
        groups: &VecMap<&str, Ends>,
    ) -> Result<SavedLink, OperatorError> {
        let to = match &*head.receiver {
            // A sender that has gone back to its start is known only to its receiver.
            "" => groups
                .iter()
                .find_map(|(to, ends)| ends.applied(from, &head.name).map(|_| *to)),
            TO_KEYS => None,
            to => Some(to),
        };
        let at = to
            .and_then(|to| groups.get(to))
            .map(|ends| ends.applied(from, &head.name).unwrap_or_default());
        // A link waits until an operator confirms its new receiver, so no position fits.
        let own = match at.filter(|_| head.former.is_none()) {
            Some(at) if at == head.dropped => Some(at),
            Some(at)
                if head.dropped.number == 0 && self.starts_at(from, &head.name, at).await? =>
            {
                Some(at)
            }
            Some(at) => self.position(from, &head.name, at.number).await?.1,
            None => None,
        };
        Ok(SavedLink {
            from: from.into(),
            outbox: head.name.clone(),
            to: to.map(Into::into),
            has_lanes: head.receiver == TO_KEYS,
            sender: Some(Sent {
                dropped: head.dropped.number,
                last: head.last.number,
                stamp: own.map(|position| applied(position).stamp),
            }),
            receiver: at.map(applied),
        })
    }

    /// Whether a receiver at this position takes the first message of an outbox or a lane.
    async fn starts_at(
        &self,
        group: &str,
        lane: &str,
        receiver: Position,
    ) -> Result<bool, OperatorError> {
        Ok(self.interpret(group, lane, receiver).await? == Position::default())
    }

    /// If a link has fitted a [clean start](Position::clean_start) in its backup, lets the restored sender fit that position again.
    ///
    /// `all` has all links of that backup.
    pub(crate) async fn vouch_for(
        &self,
        link: &SavedLink,
        all: &[SavedLink],
    ) -> Result<(), OperatorError> {
        let start = match link.clean_start() {
            Some(start) if link.fits() => start,
            _ => return Ok(()),
        };
        // An outbox then fits all earlier starts too. A lane that has waited for an operator must still wait.
        let unfit = all
            .iter()
            .filter(|other| other.shares_outbox_with(link) && !other.fits());
        let mut waiting = unfit.filter_map(SavedLink::clean_start);
        if waiting.any(|other| other.stamp <= start.stamp) {
            return Ok(());
        }
        match self.interpret(&link.from, &link.outbox, start).await {
            Ok(position) if position.is_clean_start() => {}
            // The program may have dropped the outbox since the backup.
            Ok(_) | Err(OperatorError::Unfit(_)) => return Ok(()),
            Err(error) => return Err(error),
        }
        let (outbox, _) = split_lane(&link.outbox);
        let change = Change::Offer {
            charter: start.stamp,
            is_blank: false,
        };
        self.order(&link.from, Order::Outbox(outbox.into(), change))
            .await
    }

    /// If a link has fitted an [unnamed start](Position::UNNAMED_START) in its backup, lets the restored sender fit again.
    ///
    /// Both groups must have the states of that backup. A manifest of 0.1.3 shows no such start, and its command has taken a
    /// waiting link for a fitting link. So the link of such a backup waits.
    pub(crate) async fn name_start(&self, link: &SavedLink) -> Result<(), OperatorError> {
        let is_unnamed = link.position() == Some(Position::UNNAMED_START) && link.fits();
        let to = match &link.to {
            Some(to) if is_unnamed => to,
            _ => return Ok(()),
        };
        // The program may have dropped an end since the backup. The query also makes the leader apply the import.
        let receiver = self.connect(to).await?;
        let outboxes = self.ends(&link.from).await?.listing.outboxes;
        if outboxes.is_empty() || !receiver.fields.receives {
            return Ok(());
        }
        let import = self.last_import(&link.from).await?;
        let order = Order::Relocate {
            link: (link.from.clone(), link.outbox.clone()),
            from: Position::default(),
            to: Position::clean_start(import.now, import.tag),
        };
        // If the receiver has left the position, an earlier run has named the start.
        receiver.order(order).await.map(drop)
    }

    /// Whether the release of a restored sender would spoil a later restore of the receiver `to`.
    pub(crate) async fn spoils_restore(
        &self,
        link: &SavedLink,
        to: &str,
    ) -> Result<bool, OperatorError> {
        let of_no_link: Receipt = self.connect(to).await?.ask(RECEIPT, &("", "")).await?;
        let is_imported = !of_no_link.is_blank;
        let ends = self.ends(to).await?;
        if !is_imported && ends.listing.inbox.is_empty() {
            return Ok(true);
        }
        let at = ends.applied(&link.from, &link.outbox).unwrap_or_default();
        let at = self.interpret(&link.from, &link.outbox, at).await?;
        let (head, own) = self.position(&link.from, &link.outbox, at.number).await?;
        let saved = link
            .receiver
            .as_ref()
            .map_or(head.dropped.number, |position| position.number);
        // An import may be from any earlier restore. Only a hold shows that its restore is still in progress.
        let is_restored = ends.heads().any(|head| head.is_restoring) && at.number == saved;
        // A link that does not fit waits, and drops nothing. A link that fits would drop new messages too.
        Ok(own == Some(at) && !is_restored)
    }
}

fn applied(position: Position) -> Applied {
    Applied {
        number: position.number,
        stamp: EffectKey::from(position.stamp).to_string(),
    }
}
