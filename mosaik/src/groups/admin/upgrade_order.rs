//! The leader's side of an order to switch a group's schema, or to hold that switch back.

use std::time::Duration;

use mosaik_base::{
    error_text::{ErrorText, error_text},
    rt::{self, join_all},
    status::suggest,
};
use mosaik_groups::{
    member::{local_member::LocalMember, peers::PeerTable, schema_status::SchemaStatus},
    proto::upgrade::Wait,
};
use serde::{Deserialize, Serialize};

use super::{
    ask::TIMEOUT,
    request::{Order, UpgradeSchema},
};

/// Time limit for an order. The switch converts the whole state twice.
const ORDER_TIMEOUT: Duration = Duration::from_secs(60);

/// An order to [`Groups::upgrade`](crate::groups::Groups::upgrade).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Upgrade {
    /// Switch now, despite a hold. All connected members and readers must run the same program. A
    /// member that is away can return only with the new types.
    ///
    /// The switch resets [early values](crate::groups::EarlyValues) of fields. The calling node and the
    /// members log a warning with each field and its count.
    Now,
    /// Do not switch until the next `Now` or `Release`. The hold is in the log, so it survives restarts.
    Hold,
    /// End a hold. The switch then comes by itself.
    Release,
}

impl Order for UpgradeSchema {
    fn time_limit(&self) -> Duration {
        ORDER_TIMEOUT + TIMEOUT
    }

    async fn execute(self, _: &PeerTable, member: &LocalMember) -> Self::Response {
        let executed = rt::timeout(ORDER_TIMEOUT, self.0.run(member)).await;
        executed.map_err(|_| "the request timed out, and may still take effect")??;
        Ok(SchemaStatus::of(member, false).number)
    }
}

impl Upgrade {
    async fn run(self, local_member: &LocalMember) -> Result<(), ErrorText> {
        let replica = local_member
            .serving()
            .borrow()
            .clone()
            .ok_or("it has no replica")?;
        let group = local_member.shared().name();
        let show = suggest("group show {}", &[group]);
        let deposed =
            &error_text!("it has lost the lead or its quorum; {show} lists the voters that answer");
        let in_doubt = &error_text!(
            "it has lost the lead or its quorum, but the order may still take effect; see {show}"
        );
        let index = replica.read_index().await.map_err(|_| deposed)?;
        replica.progress().wait_for(index.unwrap_or(0)).await;
        let asked = local_member
            .peer_sessions()
            .into_iter()
            .map(|session| async move {
                let peer = session.member.peer;
                let status =
                    SchemaStatus::fetch(session.conn.connection, local_member.group(), false).await;
                status.map(|status| (peer, status)).map_err(|error| {
                    format!(
                        "{} has a stopped replica, or does not answer: {error}",
                        peer.short()
                    )
                })
            });
        let mut all = join_all(asked)
            .await
            .into_iter()
            .collect::<Result<Vec<_>, _>>()?;
        if self != Self::Now {
            replica
                .set_held(self == Self::Hold)
                .await
                .map_err(|_| in_doubt)?;
            return Ok(());
        }
        let own = SchemaStatus::of(local_member, false);
        let number = own.number;
        all.insert(0, (replica.me().peer, own));
        let Some((_, newer)) = all
            .iter()
            .find(|(_, status)| status.wait.is_some() && status.number == number)
        else {
            return Ok(());
        };
        let others = all
            .iter()
            .filter(|(_, status)| status.program != newer.program);
        let others: Vec<_> = others.map(|(peer, _)| *peer).collect();
        if !others.is_empty() {
            return Err(Wait::Peers(others)
                .describe(&suggest("group upgrade {}", &[group]))
                .into());
        }
        let mut status = local_member.shared().status().subscribe();
        tokio::select! {
            biased;
            result = local_member.order_switch() => result.map_err(|_| in_doubt)?,
            _ = status.wait_for(|now| now.leader != Some(replica.me())) => Err(in_doubt.into()),
        }
    }
}
