//! The operator's side of a [recording](super::recording).

use anyhow::Context as _;
use mosaik_base::id::{GroupId, PeerId};
use mosaik_groups::machine::recording::{Frame, Position};

use super::{export::ExportError, request::ReadLog, transfer::Transfer};
use crate::groups::Groups;

/// The frames that one member sends in response to one request.
pub(crate) struct LogStream {
    /// Whether a quorum has confirmed that the member has all acknowledged commands.
    pub(crate) is_current: bool,
    transfer: Transfer<(), Frame>,
}

impl LogStream {
    pub(crate) async fn next(&mut self) -> anyhow::Result<Option<Frame>> {
        let received = self.transfer.recv().await;
        received.context("the member has stopped sending its log")
    }
}

impl Groups {
    /// Asks the member `at` for its log after a position. Without `at`, tries the members that a majority recognizes.
    pub(crate) async fn read_log(
        &self,
        name: &str,
        at: Option<PeerId>,
        key: Option<&str>,
        (after, follows): (Option<Position>, bool),
    ) -> anyhow::Result<LogStream> {
        let request = ReadLog { after, follows };
        let first = match at {
            Some(at) => at,
            None => Box::pin(self.exporter(name)).await?,
        };
        let error = match self.read_log_at(name, first, key, request).await {
            Ok(stream) => return Ok(stream),
            Err(error) => error,
        };
        if at.is_none()
            && !matches!(
                error.downcast_ref::<ExportError>(),
                Some(ExportError::Refused(_))
            )
        {
            let report = self.report(name).await?;
            let others = report.agreed().map(|member| member.peer);
            for other in Vec::from_iter(others.filter(|peer| *peer != first)) {
                if let Ok(stream) = self.read_log_at(name, other, key, request).await {
                    return Ok(stream);
                }
            }
        }
        Err(error)
    }

    async fn read_log_at(
        &self,
        name: &str,
        peer: PeerId,
        key: Option<&str>,
        request: ReadLog,
    ) -> anyhow::Result<LogStream> {
        let member = self.member_at(GroupId::from_name(name), peer, key);
        let (start, transfer) = member.open(request).await.map_err(ExportError::from)?;
        Ok(LogStream {
            is_current: start?.is_current,
            transfer,
        })
    }
}
