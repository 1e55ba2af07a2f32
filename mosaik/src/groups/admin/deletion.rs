//! Carries the requests of a deletion, on connections that prove the operator's secret. A higher layer gives them their meaning.

use std::time::Duration;

use bytes::Bytes;

use super::ask::{TIMEOUT, Unanswered, ask};
use crate::{
    groups::{
        Groups,
        common::{error::Refusal, hooks::Responder},
        member::peers::PeerConnection,
        message::peer::Header,
    },
    id::PeerId,
    transport::{Halves, Link, LinkError, within},
    wire::MAX_FRAME,
};

/// The largest request, in bytes: 1 MiB.
const MAX_REQUEST: usize = 1 << 20;
/// The time that a node has to read or erase its logs.
const WORK: Duration = Duration::from_secs(120);

/// `None` refuses a peer that has not proved the secret.
type Answer = Option<Bytes>;

impl Groups {
    /// Sends a request to the deleter of another node.
    pub(crate) async fn ask_deleter(&self, peer: PeerId, request: Bytes) -> anyhow::Result<Bytes> {
        let sent = ask(self.peer_table(), peer, TIMEOUT, |conn| async move {
            let halves = Header::Deletion.open(&conn.connection).await?;
            let mut link = Link::<Bytes, Answer>::resume(halves, MAX_FRAME);
            link.tx.send(&request).await?;
            Ok((conn, link))
        });
        let (_conn, mut link) = sent.await?;
        match within(WORK, link.rx.answer()).await {
            Ok(Some(answer)) => Ok(answer),
            Ok(None) => anyhow::bail!("{}", Refusal::Operator { by: peer }),
            Err(LinkError::TIMED_OUT) => anyhow::bail!("no answer within {} s", WORK.as_secs()),
            Err(error) => Err(Unanswered::link(error).into()),
        }
    }
}

pub(super) async fn serve(
    deleter: &dyn Responder,
    conn: &PeerConnection,
    halves: Halves,
) -> Result<(), LinkError> {
    let mut link = Link::<(), Bytes>::resume(halves, MAX_REQUEST);
    let request = within(TIMEOUT, link.rx.answer()).await?;
    let answer: Answer = if conn.operator.is_missing() {
        conn.operator.log.lacks_secret("", "delete");
        None
    } else {
        conn.operator
            .log
            .accepted("", "plan or make a deletion", false);
        Some(deleter.answer(request).await?.into())
    };
    within(WORK, link.cast::<Answer, ()>(MAX_FRAME).tx.reply(&answer)).await
}
