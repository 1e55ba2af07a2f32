//! The operator's side of a group's schema: a report, and orders about the next switch.

use std::fmt;

use data_encoding::HEXLOWER;
use mosaik_base::{
    error_text::ErrorText,
    id::{GroupId, PeerId},
    rt::{self, join_all},
    status::suggest,
};
use mosaik_groups::{
    common::error::Refusal,
    member::{early_values, peers::PeerConnection, schema_status::SchemaStatus},
    proto::upgrade::Wait,
    schema::{Count, EarlyValues, FIRST_REVISION, GroupSchema},
};
#[cfg(feature = "cli")]
use mosaik_groups::{member::schema_status::RunningTypes, message::peer::Header};
use tracing::{debug, warn};

use super::{
    ask::{self, Unanswered},
    client::AskError,
    report::{GroupReport, ReportError},
    request::UpgradeSchema,
    upgrade_order::Upgrade,
};
use crate::groups::Groups;

/// The schema that a group writes, and the state of the switch to the next schema.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SchemaReport {
    /// The number of switches so far.
    pub number: u32,
    /// The [revision](crate::Ctx::revision) in which commands run.
    pub revision: u32,
    /// A short digest of the types.
    pub id: String,
    /// The types of the state and the commands, in the syntax of Rust.
    pub types: String,
    /// Whether an operator holds the next switch back.
    pub is_held: bool,
    /// Describes what the switch waits for. `None` if no member has newer types.
    pub next: Option<String>,
    /// The members and readers that keep the group from switching.
    pub waits_for: Vec<PeerId>,
    /// The values that hold the automatic switch back, as of each member's last count.
    pub early: Vec<EarlyValues>,
}

impl fmt::Display for SchemaReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "schema {} ({})", self.number, self.id)?;
        if self.revision > FIRST_REVISION {
            write!(f, ", revision {}", self.revision)?;
        }
        if self.is_held {
            f.write_str(", held")?;
        }
        self.next
            .iter()
            .try_for_each(|next| write!(f, "; {next}"))?;
        self.early
            .iter()
            .try_for_each(|values| write!(f, "; {values}"))
    }
}

/// Why a request about a group's schema failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum UpgradeError {
    /// No member is known. Check the group's name.
    #[error(transparent)]
    Report(#[from] ReportError),
    /// No leader answers. Try again when the group is online.
    #[error("no leader of the group answers")]
    NoLeader,
    /// The member did not answer. An order may still take effect.
    #[error("the member does not answer: {0}")]
    Unanswered(#[from] Unanswered),
    /// The leader refused the order. Pass the key that the members use.
    #[error("the leader refuses: {0}")]
    Refused(Refusal),
    /// The leader could not carry out the order. The text has the cause.
    #[error("the leader reports: {}", .0.replace(char::is_control, " "))]
    Failed(String),
}

impl From<AskError> for UpgradeError {
    fn from(error: AskError) -> Self {
        match error {
            AskError::Refused(why) => Self::Refused(why),
            AskError::Busy => Self::Failed(error.to_string()),
            AskError::Unanswered(why) => Self::Unanswered(why),
        }
    }
}

impl Groups {
    /// Reports which schema the named group writes, and what keeps it from the next schema.
    ///
    /// This node need not take part in the group, and needs no key.
    ///
    /// # Errors
    /// If no member answers.
    pub async fn schema(&self, name: impl Into<String>) -> Result<SchemaReport, UpgradeError> {
        self.schema_of(&self.report(name).await?).await
    }

    pub(crate) async fn schema_of(
        &self,
        report: &GroupReport,
    ) -> Result<SchemaReport, UpgradeError> {
        let best = report.best().ok_or(UpgradeError::NoLeader)?;
        let mut status = self.schema_status(report.id, best.peer, true).await?;
        if status.wait.is_none() {
            // A leader with the older program does not know of a switch.
            let others = report
                .answers()
                .filter(|other| other.charter == best.charter && other.peer != best.peer);
            let others =
                join_all(others.map(|other| self.schema_status(report.id, other.peer, false)))
                    .await;
            status.wait = others
                .into_iter()
                .flatten()
                .find_map(|other| other.wait.filter(|_| other.number == status.number));
        }
        let schemas = status
            .schemas
            .ok_or_else(|| Unanswered::Malformed("the schema is missing".into()))?;
        let written = schemas
            .state
            .over(&schemas.base)
            .with_queries(&Default::default());
        let early = match status.wait {
            Some(_) => self.early_values(report, false).await,
            None => Vec::new(),
        };
        let upgrade = suggest("group upgrade {}", &[&report.name]);
        Ok(SchemaReport {
            early,
            number: status.number,
            revision: written.revision(),
            id: HEXLOWER.encode(&written.id()[..5]),
            types: written.to_string(),
            is_held: status.is_held,
            next: status.wait.as_ref().map(|wait| wait.describe(&upgrade)),
            waits_for: match status.wait {
                Some(Wait::Peers(peers)) => peers,
                _ => Vec::new(),
            },
        })
    }

    /// Asks a member for the schema in which it writes its state.
    pub(crate) async fn written_types(
        &self,
        group: GroupId,
        peer: PeerId,
    ) -> Result<std::sync::Arc<GroupSchema>, Unanswered> {
        Ok(self.written_and_pending(group, peer).await?.0)
    }

    /// Like `written_types`. Also returns whether the member's program has newer types.
    pub(crate) async fn written_and_pending(
        &self,
        group: GroupId,
        peer: PeerId,
    ) -> Result<(std::sync::Arc<GroupSchema>, bool), Unanswered> {
        let status = self.schema_status(group, peer, true).await?;
        let schemas = status.schemas.ok_or_else(Unanswered::unexpected)?;
        Ok((schemas.state.over(&schemas.base), status.wait.is_some()))
    }

    /// Asks a member on another node for the types of its queries and events.
    #[cfg(feature = "cli")]
    pub(crate) async fn running_types(
        &self,
        group: GroupId,
        peer: PeerId,
    ) -> Result<RunningTypes, Unanswered> {
        let steps =
            async |conn: PeerConnection| Header::Interface { group }.ask(&conn.connection).await;
        ask::ask(self.peer_table(), peer, ask::TIMEOUT, steps).await
    }

    /// Lists the early values of the members that answer. If a new count takes too long, uses the last count.
    async fn early_values(&self, report: &GroupReport, recounts: bool) -> Vec<EarlyValues> {
        let charter = report.best().map(|best| &best.charter);
        let members = report.answers().filter(|one| Some(&one.charter) == charter);
        let peers: Vec<_> = members.map(|one| one.peer).collect();
        let asked = peers.into_iter().map(|peer| async move {
            let mut count = self.count_on(report.id, peer, recounts.then_some(0)).await;
            if recounts && count == Err(Unanswered::TimedOut) {
                count = self.count_on(report.id, peer, None).await;
            }
            let count = count.unwrap_or_else(|error| Err(ErrorText::of(error)));
            let count = count.inspect_err(|why| debug!(%peer, ?why, "no count of early values"));
            EarlyValues::of(peer, count.unwrap_or_default())
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    async fn count_on(
        &self,
        group: GroupId,
        peer: PeerId,
        after: Option<u64>,
    ) -> Result<Count, Unanswered> {
        if let Some(member) = self.own_member(group, peer) {
            let count = rt::timeout(ask::TIMEOUT, early_values::own_count(&member, after)).await;
            return count.or(Err(Unanswered::TimedOut));
        }
        let steps =
            async |conn: PeerConnection| early_values::ask(&conn.connection, group, after).await;
        ask::ask(self.peer_table(), peer, ask::TIMEOUT, steps).await
    }

    async fn schema_status(
        &self,
        group: GroupId,
        peer: PeerId,
        is_full: bool,
    ) -> Result<SchemaStatus, Unanswered> {
        if let Some(member) = self.own_member(group, peer) {
            return Ok(SchemaStatus::of(&member, is_full));
        }
        let steps = |conn: PeerConnection| SchemaStatus::fetch(conn.connection, group, is_full);
        ask::ask(self.peer_table(), peer, ask::TIMEOUT, steps).await
    }

    /// Switches the named group to the newer types of its members, or holds that switch back. Returns
    /// the number of the schema that the group writes afterwards.
    ///
    /// **After the switch, the older program cannot return.** If no member has newer types,
    /// [`Upgrade::Now`] changes nothing. A warning names the [`EarlyValues`] that the switch has reset, and
    /// [`Groups::schema`] lists them beforehand.
    ///
    /// # Errors
    /// See [`UpgradeError`].
    pub async fn upgrade(
        &self,
        name: impl Into<String>,
        order: Upgrade,
        key: Option<&str>,
    ) -> Result<u32, UpgradeError> {
        let group = name.into();
        let (schema, early) = self.upgrade_and_list(&group, order, key).await?;
        for values in early {
            warn!(group, "{}", values.after_switch());
        }
        Ok(schema)
    }

    /// Like `upgrade`, and also returns the early values that the members had before the switch.
    pub(crate) async fn upgrade_and_list(
        &self,
        name: &str,
        order: Upgrade,
        key: Option<&str>,
    ) -> Result<(u32, Vec<EarlyValues>), UpgradeError> {
        let report = self.report(name).await?;
        let leader = report
            .best()
            .filter(|best| best.leads())
            .ok_or(UpgradeError::NoLeader)?
            .peer;
        let early = match order {
            Upgrade::Now => self.early_values(&report, true).await,
            Upgrade::Hold | Upgrade::Release => Vec::new(),
        };
        let leader = self.member_at(report.id, leader, key);
        let result = leader.ask(UpgradeSchema(order)).await?;
        Ok((
            result.map_err(|why| UpgradeError::Failed(why.into()))?,
            early,
        ))
    }
}
