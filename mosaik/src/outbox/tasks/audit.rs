//! Finds the resting lanes whose ends may not fit.
//!
//! After a restore, only one end may know a lane. So the sender asks each host for the positions in all its keys. It asks at the start
//! of its turn, and again after a key's creation or restore. The questions wake no group.

use std::{any::Any, collections::BTreeSet, time::Duration};

use futures::{FutureExt as _, future::join_all};
use mosaik_base::{
    compact::VecSet,
    id::{GroupId, keyed::directory_name},
    rt::{self, Backoff, watch},
};

use super::{
    histories::{Histories, Node, Snapshot},
    turn::OwnOutbox,
};
use crate::{
    groups::Groups,
    operator::Reach,
    outbox::{
        fields::Receiver, inquiry::Positions, presence::is_announced, state::position::Position,
    },
};

/// The pause while a host is silent, or one of its keys is offline.
const AGAIN: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));

/// The keys whose lanes should compare their ends.
pub(super) type Suspects = watch::Sender<BTreeSet<String>>;

/// Returns only if the node has stopped.
pub(super) async fn run(trunk: &OwnOutbox<'_>, receiver: &'static Receiver, suspects: &Suspects) {
    let turn = trunk.turn;
    let Some(groups) = Groups::of_member(&turn.group) else {
        return;
    };
    let (family, options, _) = (receiver.locate)(&groups, &turn.resources, turn.group.name());
    let directory = directory_name(&family);
    let histories = Histories::of(&groups);
    let mut snapshots = histories.subscribe();
    let audit = Audit {
        trunk,
        reach: Reach { groups, options },
        directory: GroupId::from_name(&directory),
        suspects,
    };
    let mut answered = VecSet::<Node>::new();
    let mut seen = 0;
    let mut again = AGAIN;
    loop {
        // During a restore, the ends may not fit yet.
        trunk.until_released().await;
        let snapshot = snapshots.borrow_and_update().clone();
        let outdated = audit.outdated_hosts(&snapshot, &family, seen).await;
        seen = snapshot.version;
        let hosts = snapshot.get(&directory).map(|group| group.nodes.clone());
        let hosts = hosts.unwrap_or_default();
        answered.retain(|host| hosts.contains(host) && !outdated.contains(host));
        let mut questions = Vec::new();
        for host in hosts.iter().filter(|host| !answered.contains(*host)) {
            questions.push(histories.pace.run(audit.ask(*host).boxed()));
        }
        answered.extend(join_all(questions).await.into_iter().flatten());
        let is_complete = answered.len() == hosts.len();
        if is_complete {
            again.reset();
        }
        tokio::select! {
            biased;
            // `histories` owns the sender, so the channel stays open.
            _ = snapshots.changed() => {}
            () = rt::sleep(again.delay()), if !is_complete => {}
        }
    }
}

struct Audit<'a> {
    trunk: &'a OwnOutbox<'a>,
    reach: Reach,
    directory: GroupId,
    suspects: &'a Suspects,
}

impl Audit<'_> {
    /// The hosts of the keys that have changed since the version `seen`. A key that has begun empty concerns only its senders.
    async fn outdated_hosts(&self, snapshot: &Snapshot, family: &str, seen: u64) -> VecSet<Node> {
        let field = &self.trunk.turn.fields.outboxes[self.trunk.at];
        let find = |state: &dyn Any| {
            let mut hosts = VecSet::new();
            for (key, group) in snapshot.keys_of(family) {
                if group.changed > seen
                    && (group.is_imported() || field.queue(state, Some(key)).is_some())
                {
                    hosts.extend(group.nodes.iter().copied());
                }
            }
            Some(hosts)
        };
        self.trunk.turn.until(find).await
    }

    /// Notes the suspects among a host's keys. Returns the host if it has answered for all its keys.
    async fn ask(&self, host: Node) -> Option<Node> {
        let turn = self.trunk.turn;
        let outbox = (turn.group.name().into(), self.trunk.name.clone());
        let positions = Positions::ask(&self.reach, self.directory, host.0, outbox).await?;
        let field = &turn.fields.outboxes[self.trunk.at];
        let has_otherwise = self.trunk.has_otherwise();
        let import = turn.import();
        let find = |state: &dyn Any| {
            let mut misfits = Vec::new();
            for (key, position) in &positions.of_keys {
                let position = field
                    .field
                    .of(state)
                    .ledger()
                    .head
                    .interpret(*position, import);
                let fits = match field.queue(state, Some(key)).map(|lane| lane.ledger()) {
                    // A lane with messages compares its ends anyway.
                    Some(ledger) if !ledger.marks.is_empty() => true,
                    Some(ledger) => {
                        let head = &ledger.head;
                        // Only the end of the stored charter lets messages come back, so a lane learns of a restored key at once.
                        let is_outdated = has_otherwise
                            && !is_announced(&self.reach.groups, &head.receiver, head.offered_to);
                        head.dropped == position && head.former.is_none() && !is_outdated
                    }
                    None => position == Position::default(),
                };
                misfits.extend((!fits).then(|| key.clone()));
            }
            Some(misfits)
        };
        let misfits = turn.until(find).await;
        if !misfits.is_empty() {
            self.suspects.send_modify(|all| all.extend(misfits));
        }
        (!positions.has_gaps).then_some(host)
    }
}
