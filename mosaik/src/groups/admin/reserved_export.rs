//! An export whose steps the operator orders one by one, so that a backup holds links only while the state is cloned.
//!
//! The response to [`ReserveExport`] comes once the member has room for a clone, which may take as long as a snapshot. The
//! operator then sends [`ExportStep::Capture`] as often as it needs, and [`ExportStep::Encode`] once. The header and the
//! chunks of the last capture follow, as in any [export](super::export).

use std::time::Duration;

use mosaik_base::rt;
use mosaik_groups::member::{local_member::LocalMember, replica::Replica};
use mosaik_net::transport::LinkError;
use serde::{Deserialize, Serialize};

#[cfg(feature = "cli")]
pub(crate) use self::operator::ReservedExport;
use super::{
    export::{Assurance, Capture, ExportRefused, check_exportable, in_time},
    incoming::Incoming,
    message::ExportStart,
    request::{ExportState, Opens, ReserveExport},
};

/// How long a member waits for the next step. Its snapshots may wait as long, so a frozen operator must not keep the reservation.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);

/// An order of the operator.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ExportStep {
    /// Clones the state with all acknowledged commands, in place of any earlier clone.
    Capture,
    Encode,
}

/// The member's answer to [`ExportStep::Capture`].
pub(super) type Captured = Result<Assurance, ExportRefused>;
/// The member's answer to [`ExportStep::Encode`].
type Encoded = Result<ExportStart, ExportRefused>;

impl Opens for ReserveExport {
    type Upload = ExportStep;
    type Download = Captured;

    const TIME_LIMIT: Duration = ExportState::TIME_LIMIT;
}

/// Serves an authorized operator. Stops early if the replica stops running on this node.
pub(super) async fn serve(
    member: &LocalMember,
    request: ReserveExport,
    incoming: Incoming<'_>,
) -> Result<(), LinkError> {
    let replica = member.serving().borrow().clone();
    let Some(replica) = replica else {
        let refusal = Err(ExportRefused::NoState);
        return incoming.respond::<ReserveExport>(refusal).await;
    };
    if let Err(why) = check_exportable(member, &replica, request.copies_files) {
        return incoming.respond::<ReserveExport>(Err(why)).await;
    }
    let steps = Box::pin(take_steps(member, &replica, incoming));
    member.while_served(&replica, steps).await
}

async fn take_steps(
    member: &LocalMember,
    replica: &Replica,
    incoming: Incoming<'_>,
) -> Result<(), LinkError> {
    let conn = incoming.conn;
    let turn = Box::pin(replica.comparison().recorder().export_turn()).await;
    let mut transfer = incoming.open::<ReserveExport>(Ok(())).await?;

    let mut capture = Err(ExportRefused::NoState);
    while let ExportStep::Capture = transfer.expect(STEP_TIMEOUT).await? {
        // The turn makes room for one clone, and freeing a large one would block the runtime.
        if let Ok(earlier) = capture {
            rt::blocking(move || drop(earlier)).await;
        }
        capture = in_time(Capture::take(member, replica)).await;
        let captured = match &capture {
            Ok(capture) => Ok(capture.assurance),
            Err(why) => Err(why.clone()),
        };
        transfer.send(&captured).await?;
    }

    let encoded = in_time(async { capture?.encode(member, replica).await }).await;
    drop(turn);
    let mut transfer = transfer.retype::<Encoded, ()>();
    match encoded {
        Ok((start, chunks)) => {
            conn.operator.log.transfer(member.shared().name(), "export");
            transfer.send(&Ok(start)).await?;
            chunks.send(transfer.retype()).await
        }
        Err(why) => {
            transfer.send(&Err(why)).await?;
            transfer.finish().await
        }
    }
}

#[cfg(feature = "cli")]
mod operator {
    use mosaik_base::id::{GroupId, PeerId};
    use mosaik_net::transport::LinkError;

    use super::{
        super::{
            export::{Assurance, ExportError, Exporting},
            request::{Opens as _, ReserveExport},
            transfer::Transfer,
        },
        Captured, Encoded, ExportStep,
    };
    use crate::groups::Groups;

    /// A member of another node that is ready to clone its state at once. Dropping the value ends the export.
    pub(crate) struct ReservedExport {
        group: String,
        at: PeerId,
        transfer: Transfer<ExportStep, Captured>,
    }

    impl Groups {
        /// With `copies_files`, the caller promises to copy the files that the state lists.
        pub(crate) async fn reserve_export(
            &self,
            group: &str,
            at: PeerId,
            key: Option<&str>,
            copies_files: bool,
        ) -> Result<ReservedExport, ExportError> {
            let member = self.member_at(GroupId::from_name(group), at, key);
            let opening = Box::pin(member.open(ReserveExport { copies_files }));
            let (reserved, transfer) = opening.await?;
            reserved?;
            Ok(ReservedExport {
                group: group.into(),
                at,
                transfer,
            })
        }
    }

    impl ReservedExport {
        pub(crate) fn at(&self) -> PeerId {
            self.at
        }

        /// Has the member clone its state. Later commands are not in the export, unless this is called again.
        pub(crate) async fn capture(&mut self) -> Result<Assurance, ExportError> {
            let transfer = &mut self.transfer;
            transfer.send(&ExportStep::Capture).await.map_err(broken)?;
            let captured = transfer.expect(ReserveExport::TIME_LIMIT).await;
            Ok(captured.map_err(broken)??)
        }

        /// Has the member encode the last capture, and check that it can be decoded.
        pub(crate) async fn encode(self) -> Result<Exporting, ExportError> {
            let mut transfer = self.transfer.retype::<ExportStep, Encoded>();
            transfer.send(&ExportStep::Encode).await.map_err(broken)?;
            let encoded = transfer.expect(ReserveExport::TIME_LIMIT).await;
            let start = encoded.map_err(broken)??;
            Exporting::from_peer(&self.group, self.at, start, transfer.retype())
        }
    }

    fn broken(error: LinkError) -> ExportError {
        ExportError::Broken(error.to_string())
    }
}
