//! A stream of requests to the [`Responder`] of one member, one request at a time.
//!
//! Both ends prove the group's key and check its tickets, as a client and its member do.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use futures::{TryFutureExt as _, future::BoxFuture};
use mosaik_base::{
    id::{GroupId, PeerId},
    wire,
};
use mosaik_groups::{
    common::{error::Refusal, hooks::Responder, options::Options},
    member::{local_member::LocalMember, peers::PeerConnection},
    message::{client::End, peer::Header},
};
use mosaik_net::{
    tickets::NotAdmitted,
    transport::{CloseCode, Halves, Link, LinkError, LinkReceiver, SendHalf, refuse, within},
};

use super::{
    ask::{TIMEOUT, Unanswered, ask},
    client::AskError,
    message::Proof,
};
use crate::groups::api::handle::Groups;

/// The largest frame before the proofs are checked, in bytes.
const MAX_GREETING: usize = 4096;
/// The time for the largest frame on a slow link. A dead connection ends much sooner.
const TRANSFER: Duration = Duration::from_secs(600);

pub(crate) enum Line {
    Local(Weak<dyn Responder>),
    Remote(Box<Frames>),
}

impl Groups {
    pub(crate) async fn line(
        &self,
        group: GroupId,
        peer: PeerId,
        options: &Options,
    ) -> Result<Line, AskError> {
        let keys = options.keys();
        match self.line_with(keys.own, group, peer, options).await {
            Err(AskError::Refused(Refusal::Key)) if let Some(key) = keys.second => {
                self.line_with(key, group, peer, options).await
            }
            line => line,
        }
    }

    async fn line_with(
        &self,
        key: [u8; 32],
        group: GroupId,
        peer: PeerId,
        options: &Options,
    ) -> Result<Line, AskError> {
        if let Some(member) = self.own_member(group, peer) {
            let responder = member.shared().responder().ok_or(Unanswered::NoPart)?;
            return member
                .keys()
                .accepts(&key)
                .then_some(Line::Local(responder))
                .ok_or(AskError::Refused(Refusal::Key));
        }
        let greeted = ask(self.peer_table(), peer, TIMEOUT, async |conn| {
            let halves = Header::Line { group }.open(&conn.connection).await?;
            let mut link = Link::<Proof, Result<Proof, Refusal>>::resume(halves, MAX_GREETING);
            link.tx
                .send(&conn.proof_as(&key, End::Client, group))
                .await?;
            Ok((link.rx.answer().await?, link.into_halves(), conn))
        });
        let (proof, halves, conn) = greeted.await?;
        let proof = proof.map_err(AskError::Refused)?;
        if !conn.is_proof(proof, &key, End::Member, group) {
            return Err(AskError::Refused(Refusal::Key));
        }
        match conn
            .admissions
            .admit_soon(group, &options.all_tickets())
            .await
        {
            Ok(()) => Ok(Line::Remote(Box::new(Frames::new(conn, halves)))),
            Err(NotAdmitted::Unknown) => Err(Unanswered::Unknown.into()),
            Err(NotAdmitted::Denied(denial)) => Err(AskError::Refused(denial.into())),
        }
    }
}

impl Line {
    /// Completes when the member's node stops answering. A member on this node never does.
    pub(crate) fn silence(&self) -> BoxFuture<'static, ()> {
        match self {
            Self::Local(_) => Box::pin(std::future::pending()),
            Self::Remote(frames) => {
                let connection = frames.peer.connection.clone();
                Box::pin(async move { connection.falls_silent().await })
            }
        }
    }

    /// Sends a request, and returns the answer, however long its transfer takes. Fails if no byte of the answer arrives
    /// for the time `silence`, or else for [`TRANSFER`]. Not cancel-safe.
    pub(crate) async fn ask(
        &mut self,
        request: Bytes,
        silence: Option<Duration>,
    ) -> Result<Bytes, AskError> {
        let silence = silence.unwrap_or(TRANSFER);
        let answer = match self {
            Self::Local(responder) => {
                let responder = responder.upgrade().ok_or(Unanswered::NoPart)?;
                let answer = responder.answer(request).err_into::<LinkError>();
                within(silence, answer).await.map(Bytes::from)
            }
            Self::Remote(frames) => Box::pin(frames.ask(request, silence)).await,
        };
        Ok(answer.map_err(Unanswered::link)?)
    }
}

pub(super) async fn serve(
    member: Arc<LocalMember>,
    conn: &PeerConnection,
    halves: Halves,
) -> Result<(), LinkError> {
    let group = member.group();
    let keys = *member.keys();
    let tickets = member.client_tickets().clone();
    let Some(responder) = member.shared().responder() else {
        return refuse(halves, CloseCode::NotFound);
    };
    let weak = Arc::downgrade(&member);
    let name = member.shared().name().to_owned();
    drop(member);
    let mut link = Link::<Result<Proof, Refusal>, Proof>::resume(halves, MAX_GREETING);
    let proof = within(TIMEOUT, link.rx.answer()).await?;
    let Some(key) = conn.proved_key(&keys, proof, End::Client, group) else {
        return within(TIMEOUT, link.tx.reply(&Err(Refusal::Key))).await;
    };
    match conn.admissions.admit_soon(group, &tickets).await {
        Ok(()) => {
            link.tx
                .send(&Ok(conn.proof_as(&key, End::Member, group)))
                .await?
        }
        Err(NotAdmitted::Unknown) => return refuse(link.into_halves(), CloseCode::NotAdmitted),
        Err(NotAdmitted::Denied(denial)) => {
            return within(TIMEOUT, link.tx.reply(&Err(denial.into()))).await;
        }
    }
    let mut frames = Frames::new(conn.clone(), link.into_halves());
    loop {
        let request = frames.next().await?;
        let Some(responder) = responder.upgrade() else {
            return Ok(());
        };
        let is_member = || weak.upgrade().is_some_and(|member| member.is_member(conn));
        let action = responder.action(&request);
        if conn.operator.is_missing()
            && let Some(refusal) = responder.refusal(&request, is_member())?
        {
            let action = action.as_deref().unwrap_or("copy a file");
            conn.operator.log.lacks_secret(&name, action);
            within(TRANSFER, frames.send(refusal.into())).await?;
            continue;
        }
        if let Some(action) = action {
            conn.operator.log.accepted(&name, &action, false);
        }
        let answer = tokio::select! {
            biased;
            answer = responder.answer(request) => answer?,
            // The caller sends nothing while it waits, so it has left.
            ended = frames.next() => return ended.map(drop),
        };
        within(TRANSFER, frames.send(answer.into())).await?;
    }
}

/// Both directions of a stream that may move to TCP.
pub(crate) struct Frames {
    tx: SendHalf,
    rx: LinkReceiver<()>,
    /// Keeps the connection open.
    peer: PeerConnection,
}

impl Frames {
    fn new(conn: PeerConnection, halves: Halves) -> Self {
        let Link { tx, rx } = Link::<(), ()>::resume(conn.carry_bulk(halves), wire::MAX_FRAME);
        Self {
            tx: tx.into_half(),
            rx,
            peer: conn,
        }
    }

    async fn ask(&mut self, request: Bytes, silence: Duration) -> Result<Bytes, LinkError> {
        within(silence, self.send(request)).await?;
        tokio::select! {
            biased;
            arrived = self.rx.wait_for_frame(silence, || ()) => arrived?,
            error = self.tx.upkeep() => return Err(error),
        }
        self.next().await
    }

    async fn send(&mut self, payload: Bytes) -> Result<(), LinkError> {
        let header = u32::try_from(payload.len())
            .unwrap_or(u32::MAX)
            .to_le_bytes();
        self.tx
            .write_chunks(&mut [Bytes::copy_from_slice(&header), payload])
            .await
    }

    /// Cancel-safe.
    async fn next(&mut self) -> Result<Bytes, LinkError> {
        tokio::select! {
            biased;
            frame = self.rx.recv_frame() => frame?.ok_or(LinkError::Truncated),
            error = self.tx.upkeep() => Err(error),
        }
    }
}
