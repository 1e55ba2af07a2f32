//! The operator's methods that move a lead, remove a member and drain a node.

use std::collections::BTreeSet;

use futures::{StreamExt as _, future::BoxFuture, stream};
use mosaik_base::{
    compact::VecMap,
    id::{GroupId, PeerId},
    status::{suggest, text::escaped},
};
use mosaik_groups::{
    common::{error::Refusal, options},
    proto::membership::Goal,
    supervisor::control::TaskControl,
};
use tokio::sync::oneshot;

use super::{
    message::{Answer, Failure, NO_GROUP, Order, Outcome},
    pursue::{MAX_CONCURRENT, Pursuit},
    requester::Requester,
    retire::{drain, retire},
    seal::seal,
    undo::undo,
};
use crate::groups::{
    Groups,
    admin::{
        ask::Unanswered,
        report::{GroupReport, ReportError},
    },
};

/// A group after a transfer, a removal or a drain.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Steered {
    /// The group's name.
    pub group: String,
    /// The leader. `None` if the group is not founded, or if a node that only observed knows no leader.
    pub leader: Option<PeerId>,
    /// The number of voters.
    pub voters: usize,
}

/// Why a transfer, a removal or a drain has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SteerError {
    /// No member is known. Check the group's name.
    #[error(transparent)]
    Report(#[from] ReportError),
    /// The node to drain is not in the catalog. If it is gone, remove it from each of its groups.
    #[error("{}: {}", .0.short(), Unanswered::Unknown)]
    UnknownNode(PeerId),
    /// The node to remove is not in the group. Check its id.
    #[error("{} is not a member of `{}`", .peer.short(), escaped(.group))]
    NotMember {
        /// The group's name.
        group: String,
        /// The node that was named.
        peer: PeerId,
    },
    /// Pass the key, the tickets and the operator's secret that the members use.
    #[error("{} refuses: {why}", refuser(.group))]
    Refused {
        /// The group's name. It is empty if the node as a whole refuses.
        group: String,
        /// The reason for the refusal.
        why: Refusal,
    },
    /// The change would cost the quorum, or would not last. The group keeps its voters.
    #[error("`{}` refuses: {}", escaped(.group), .why.replace(char::is_control, " "))]
    Impossible {
        /// The group's name.
        group: String,
        /// The cause and the remedy.
        why: String,
    },
    /// No attempt has succeeded within 30 seconds. The change may still take effect, and is safe to repeat.
    #[error(
        "`{}` has not confirmed the change, which is safe to repeat: {}",
        escaped(.group),
        .why.replace(char::is_control, " ")
    )]
    Unconfirmed {
        /// The group's name.
        group: String,
        /// Why the last attempt has failed.
        why: String,
    },
    /// The node may still vote in a group that it has not joined, or has not answered.
    #[error("{} has not confirmed the drain: {}", .peer.short(), .why.replace(char::is_control, " "))]
    Undrained {
        /// The node that was named.
        peer: PeerId,
        /// Why the last attempt has failed.
        why: String,
    },
    /// The drain is not undone in all groups. The call is safe to repeat.
    #[error("the drain of {} is not undone: {}", .peer.short(), .why.replace(char::is_control, " "))]
    StillDrained {
        /// The node that was named.
        peer: PeerId,
        /// The cause.
        why: String,
    },
}

fn refuser(group: &str) -> String {
    match group {
        NO_GROUP => "the node".into(),
        _ => format!("`{}`", escaped(group)),
    }
}

/// The groups of a node, with their derived keys.
type Keys = VecMap<String, [u8; 32]>;

impl Groups {
    /// Moves the lead of the named group to the voter `to`, or else to the best other voter. Returns once the
    /// new leader has committed an entry.
    ///
    /// This node need not take part in the group.
    ///
    /// # Errors
    /// If the target is not a live voter, or if a higher [`Preference`](crate::groups::Preference) would take the
    /// lead from the target at once. See [`SteerError`].
    pub async fn transfer(
        &self,
        name: impl Into<String>,
        to: Option<PeerId>,
        key: Option<&str>,
    ) -> Result<Steered, SteerError> {
        let report = self.report(name).await?;
        let leader = leader(&report)?;
        let pursuit = Pursuit::new(self.peer_table(), &report.name, leader);
        let goal = to.map_or(Goal::Yield(leader), Goal::Lead);
        let answer = Box::pin(pursuit.run(&options::derived(key), goal)).await;
        conclude(&report.name, answer)
    }

    /// Takes the node `peer` out of the named group's voters and learners. Returns once that change is committed.
    ///
    /// A learner takes the vote if one is ready. A node that runs continues as an observer. After a restart, the
    /// node joins as a new member.
    ///
    /// # Errors
    /// If the live voters that remain would be no quorum. See [`SteerError`].
    pub async fn remove(
        &self,
        name: impl Into<String>,
        peer: PeerId,
        key: Option<&str>,
    ) -> Result<Steered, SteerError> {
        let groups = self.clone();
        let name = name.into();
        let key = options::derived(key);
        self.beyond_turn(groups.removal(name, peer, key)).await
    }

    fn removal(
        self,
        name: String,
        peer: PeerId,
        key: [u8; 32],
    ) -> BoxFuture<'static, Result<Steered, SteerError>> {
        Box::pin(async move {
            let report = self.report(name).await?;
            let group = report.name.clone();
            let mut leader = leader(&report)?;
            let mut places = report.best().into_iter().flat_map(|best| &best.members);
            let is_listed = places.any(|listed| listed.peer == peer);
            let runs =
                (report.answers()).any(|answer| answer.peer == peer && answer.sickness().is_none());
            if runs {
                let retired = conclude(&group, self.retire_at(peer, &group, key, false).await)?;
                if !is_listed {
                    return Ok(retired);
                }
                leader = retired.leader.unwrap_or(leader);
            } else if !is_listed {
                return Err(SteerError::NotMember { group, peer });
            }
            // A node that runs may not know of the place of its earlier incarnation, so the leader has the last word.
            let mut pursuit = Pursuit::new(self.peer_table(), &group, leader);
            if runs {
                pursuit.note_begun();
            }
            let answer = Box::pin(pursuit.run(&key, Goal::Remove(peer))).await;
            conclude(&group, answer)
        })
    }

    /// Runs [`Network::drain`](crate::Network::drain) on the node `at`. `keys` must hold the key of each of its
    /// groups that has a key.
    ///
    /// Returns the node's groups.
    ///
    /// The node stays ready unless this call proves a credential: the operator's secret, or a key or ticket of one of its
    /// groups. For a node whose members need neither, the key of any of its clients counts.
    ///
    /// # Errors
    /// See [`SteerError`].
    pub async fn drain_at(&self, at: PeerId, keys: &[&str]) -> Result<Vec<Steered>, SteerError> {
        if at == self.peer_table().mesh().me {
            return self.drain().await;
        }
        let entry = self.peer_table().mesh().entry(&at);
        let entry = entry.ok_or(SteerError::UnknownNode(at))?;
        let mut names: Vec<_> = entry
            .groups()
            .iter()
            .map(|group| group.name.clone())
            .collect();
        let keys = keys.iter().copied().map(Some).chain([None]);
        let keys: Vec<_> = keys.map(options::derived).collect();
        let mut drained: Vec<Steered> = Vec::new();
        let mut has_key = false;
        let mut lasting: Option<(String, [u8; 32])> = None;
        loop {
            let trials = names.into_iter().map(|name| self.find_key(at, name, &keys));
            let found: Keys = all(trials.collect()).await?;
            has_key |= found.values().any(|key| *key != options::derived(None));
            let retirements = (found.iter())
                .map(|(name, key)| concluded(name, self.order_at(at, name, *key, Order::Drain)));
            drained.extend(all::<_, Vec<_>>(retirements.collect()).await?);
            self.check_no_vote(at).await?;
            // The seal needs a running member, and the placed members have ended.
            lasting = lasting.or_else(|| {
                found
                    .clone()
                    .into_iter()
                    .find(|(name, _)| self.placement().outlasts_drain(name))
            });
            let first = lasting
                .as_ref()
                .map(|(name, key)| (name, key))
                .or(found.first_key_value());
            let (name, key) =
                first.map_or((NO_GROUP, keys[0]), |(name, key)| (name.as_str(), *key));
            let why = match self.order_at(at, name, key, Order::Seal).await {
                // The node has not announced this group, or has joined it in the meantime.
                Err(Failure::StillWrites(name))
                    if drained.iter().all(|done| done.group != name) =>
                {
                    names = vec![name];
                    continue;
                }
                Err(Failure::NotYet(why)) if found.is_empty() => why,
                sealed => {
                    conclude(name, sealed)?;
                    if !has_key {
                        self.seal_as_client(at, &keys[..keys.len() - 1]).await?;
                    }
                    return Ok(drained);
                }
            };
            return Err(SteerError::Undrained { peer: at, why });
        }
    }

    /// Repeats the seal with each key, because the node may know that key only as a client.
    async fn seal_as_client(&self, at: PeerId, keys: &[[u8; 32]]) -> Result<(), SteerError> {
        for key in keys {
            match self.order_at(at, NO_GROUP, *key, Order::Seal).await {
                Err(Failure::NotYet(why)) => return Err(SteerError::Undrained { peer: at, why }),
                // The node requires tickets, so the first seal has counted.
                Err(Failure::StillWrites(_)) => break,
                sealed => conclude(NO_GROUP, sealed)?,
            };
        }
        Ok(())
    }

    /// Runs [`Network::undrain`](crate::Network::undrain) on the node `at`. If the node's groups have keys, `keys` must hold one of them.
    ///
    /// # Errors
    /// If the drain has proved a credential or came from the node's own program, and this call proves none. See [`SteerError`].
    pub async fn undrain_at(&self, at: PeerId, keys: &[&str]) -> Result<(), SteerError> {
        let answer = match at == self.peer_table().mesh().me {
            true => Box::pin(undo(self.peer_table(), Requester::own(self.peer_table()))).await,
            false => Box::pin(self.undo_at(at, keys)).await?,
        };
        let why = match answer {
            Err(Failure::NotYet(why) | Failure::Impossible(why)) => why,
            answer => return conclude(NO_GROUP, answer).map(drop),
        };
        Err(SteerError::StillDrained { peer: at, why })
    }

    /// Tries each key on the node and on each of its groups, until the node accepts the order.
    async fn undo_at(&self, at: PeerId, keys: &[&str]) -> Result<Answer, SteerError> {
        let entry = self.peer_table().mesh().entry(&at);
        let entry = entry.ok_or(SteerError::UnknownNode(at))?;
        let mut names = vec![NO_GROUP];
        names.extend(entry.groups().iter().map(|group| group.name.as_str()));
        let keys = Vec::from_iter(
            keys.iter()
                .copied()
                .map(Some)
                .chain([None])
                .map(options::derived),
        );
        let mut refusal = Refusal::Key;
        for name in names {
            for key in &keys {
                match self.order_at(at, name, *key, Order::Undo).await {
                    Err(Failure::Refused(Refusal::Key)) => {}
                    Err(Failure::Refused(why @ Refusal::Ticket { .. })) => refusal = why,
                    Err(_) if self.placement().has_moved_off(at, name).await => break,
                    answer => return Ok(answer),
                }
            }
        }
        Ok(Err(Failure::Refused(refusal)))
    }

    /// Retires from a placed group that has enough other hosts.
    pub(crate) async fn give_up(&self, name: &str) -> Result<Steered, SteerError> {
        concluded(name, super::retire::give_up(self.peer_table(), name, false)).await
    }

    /// Retires from all groups, and marks this node as drained. Boxed so that user crates do not compile the future.
    pub(crate) fn drain(&self) -> BoxFuture<'_, Result<Vec<Steered>, SteerError>> {
        let groups = self.clone();
        Box::pin(self.beyond_turn(Box::pin(async move { groups.drain_here().await })))
    }

    /// Runs `steering`. If a leader task or a lock task is the caller, the steering continues after that task is
    /// cancelled, because the steering itself may take its lead.
    async fn beyond_turn<T: Send + 'static>(
        &self,
        steering: BoxFuture<'static, Result<T, SteerError>>,
    ) -> Result<T, SteerError> {
        if TaskControl::current().is_none() {
            return steering.await;
        }
        let mesh = self.peer_table().mesh();
        let (done, outcome) = oneshot::channel();
        mesh.tasks.spawn(async move {
            if let Err(Err(error)) = done.send(steering.await) {
                tracing::error!(%error, "a drain or a removal has failed after its task had ended");
            }
        });
        outcome.await.map_err(|_| SteerError::Undrained {
            peer: mesh.me,
            why: "it has shut down".into(),
        })?
    }

    fn drain_here(&self) -> BoxFuture<'_, Result<Vec<Steered>, SteerError>> {
        Box::pin(async {
            let writers = self.peer_table().own_writers();
            let from = Requester::own(self.peer_table());
            let _draining = writers.begin_drain(from.peer, from.is_proved);
            let mut drained = Vec::new();
            loop {
                let names = writers.names();
                self.retire_from(&names, true).await?;
                drained.extend(self.retire_from(&names, false).await?);
                self.check_no_vote(self.peer_table().mesh().me).await?;
                match seal(self.peer_table(), from).await {
                    Err(Failure::StillWrites(_)) => {}
                    sealed => return conclude(NO_GROUP, sealed).map(|_| drained),
                }
            }
        })
    }

    /// Fails if any group in the catalog reports `peer` as a voter. A node does not know its vote in a group that it
    /// has not joined since its start.
    async fn check_no_vote(&self, peer: PeerId) -> Result<(), SteerError> {
        let catalog = self.peer_table().catalog();
        let mut names = BTreeSet::<String>::new();
        for entry in catalog.iter() {
            names.extend(entry.groups().iter().map(|group| group.name.clone()));
        }
        let checks = names.iter().map(|name| self.check_no_vote_in(name, peer));
        all(checks.collect()).await
    }

    fn check_no_vote_in<'a>(
        &'a self,
        name: &'a str,
        peer: PeerId,
    ) -> BoxFuture<'a, Result<(), SteerError>> {
        Box::pin(async move {
            let pursuit = Pursuit::new(self.peer_table(), name, peer);
            loop {
                let report = match self.report(name).await {
                    Ok(report) => report,
                    Err(ReportError::NotFound { .. }) => return Ok(()),
                };
                let best = report.best();
                let Some(best) = best.filter(|best| {
                    best.members
                        .iter()
                        .any(|listed| listed.voter && listed.peer == peer)
                }) else {
                    return Ok(());
                };
                let remove = suggest("group remove {} {}", &[name, &peer.to_string()]);
                let why = format!(
                    "{} is still a voter; repeat the drain once the node has joined the group, or run {remove}",
                    peer.short()
                );
                // Only a leader's list is current.
                let answer = Err(match best.leads() {
                    true => Failure::Impossible(why),
                    false => Failure::NotYet(why),
                });
                if !pursuit.repeats(&answer).await {
                    return conclude(name, answer).map(drop);
                }
            }
        })
    }

    /// Tries the retirement from a group with each key, and returns the key that fits.
    fn find_key<'a>(
        &'a self,
        at: PeerId,
        name: String,
        keys: &'a [[u8; 32]],
    ) -> BoxFuture<'a, Result<(String, [u8; 32]), SteerError>> {
        Box::pin(async move {
            for key in keys {
                match self.retire_at(at, &name, *key, true).await {
                    Err(Failure::Refused(Refusal::Key)) => {}
                    answer => {
                        return conclude(&name, answer).map(|concluded| (concluded.group, *key));
                    }
                }
            }
            let group = name;
            let why = Refusal::Key;
            Err(SteerError::Refused { group, why })
        })
    }

    async fn retire_from(
        &self,
        names: &[String],
        is_trial: bool,
    ) -> Result<Vec<Steered>, SteerError> {
        let retirements = names.iter().map(|name| match is_trial {
            true => concluded(name, retire(self.peer_table(), name, true)),
            false => concluded(name, drain(self.peer_table(), name)),
        });
        all(retirements.collect()).await
    }

    fn retire_at<'a>(
        &'a self,
        at: PeerId,
        name: &'a str,
        key: [u8; 32],
        is_trial: bool,
    ) -> BoxFuture<'a, Answer> {
        Box::pin(async move {
            if at != self.peer_table().mesh().me {
                return self
                    .order_at(at, name, key, Order::Retire { is_trial })
                    .await;
            }
            match self.own_member(GroupId::from_name(name), at) {
                Some(member) if !member.keys().accepts(&key) => Err(Failure::Refused(Refusal::Key)),
                _ => retire(self.peer_table(), name, is_trial).await,
            }
        })
    }

    /// Repeats an order while another node is busy or not reached.
    async fn order_at(&self, at: PeerId, name: &str, key: [u8; 32], order: Order) -> Answer {
        let pursuit = Pursuit::new(self.peer_table(), name, at);
        loop {
            let answer = pursuit.send(&key, at, order).await;
            if matches!(answer, Err(Failure::NotYet(_)))
                && order != Order::Seal
                && self.placement().has_moved_off(at, name).await
            {
                if order == Order::Undo {
                    return answer;
                }
                return Ok(Outcome {
                    leader: None,
                    voters: 0,
                });
            }
            if !pursuit.repeats(&answer).await {
                return answer;
            }
        }
    }
}

/// Runs the work of each group. After a failure, the other groups still finish, so that none is left midway.
async fn all<T, C: FromIterator<T>>(
    work: Vec<BoxFuture<'_, Result<T, SteerError>>>,
) -> Result<C, SteerError> {
    let results = stream::iter(work)
        .buffered(MAX_CONCURRENT)
        .collect::<Vec<_>>();
    results.await.into_iter().collect()
}

/// The leader that a report names, or else any member that has answered.
fn leader(report: &GroupReport) -> Result<PeerId, SteerError> {
    let impossible = |why: &str| SteerError::Impossible {
        group: report.name.clone(),
        why: why.into(),
    };
    let best = report
        .best()
        .ok_or_else(|| impossible("no member answers"))?;
    if report
        .answers()
        .any(|answer| answer.leads() && answer.works() && answer.charter != best.charter)
    {
        let end = suggest("group end --charter ID {}", &[&report.name]);
        let why = format!("it has several charters with a leader; {end} ends one");
        return Err(impossible(&why));
    }
    Ok(best.leader.unwrap_or(best.peer))
}

fn concluded<'a>(
    name: &'a str,
    answer: impl Future<Output = Answer> + Send + 'a,
) -> BoxFuture<'a, Result<Steered, SteerError>> {
    Box::pin(async move { conclude(name, answer.await) })
}

fn conclude(name: &str, answer: Answer) -> Result<Steered, SteerError> {
    let group = name.to_owned();
    match answer {
        Ok(Outcome { leader, voters }) => Ok(Steered {
            group,
            leader,
            voters,
        }),
        Err(Failure::NotYet(why)) => Err(SteerError::Unconfirmed { group, why }),
        Err(Failure::Impossible(why)) => Err(SteerError::Impossible { group, why }),
        Err(Failure::Refused(why)) => Err(SteerError::Refused { group, why }),
        Err(Failure::MayVote(peer, why)) => Err(SteerError::Undrained { peer, why }),
        Err(Failure::StillWrites(group)) => {
            let why = "the node has joined the group again".into();
            Err(SteerError::Unconfirmed { group, why })
        }
    }
}
