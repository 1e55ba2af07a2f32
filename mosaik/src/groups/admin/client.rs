//! The operator's side of every [`Request`]: the proofs of the key, the time limits and the errors.

use std::{sync::Arc, time::Duration};

use mosaik_base::{
    error_text::{ErrorText, error_text},
    id::{GroupId, PeerId},
    wire::MAX_FRAME,
};
use mosaik_groups::{
    common::{error::Refusal, options},
    member::{
        local_member::LocalMember,
        peers::{PeerConnection, PeerTable},
    },
    message::{client::End, peer::Header},
};
use mosaik_net::transport::{Halves, Link, within};

use super::{
    ask::{TIMEOUT, Unanswered, ask},
    message::{Accepted, Envelope, MAX_DELETION, MAX_REQUEST, Rejection, Reply},
    request::{AnyRequest, Opens, Order, Request},
    transfer::Transfer,
};
use crate::groups::Groups;

/// Sends an operator's requests to one member of a group.
pub(super) struct MemberClient<'a> {
    pub(super) peer_table: &'a PeerTable,
    pub(super) group: GroupId,
    pub(super) peer: PeerId,
    /// The group's key, in its derived form.
    pub(super) key: [u8; 32],
}

/// Why a member has sent no response. Each operation converts this into its public error.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AskError {
    /// The operator lacks the key, a ticket or the operator's secret, or the member has not proved the key.
    #[error("{0}")]
    Refused(Refusal),
    /// The member has not begun the request, and may accept it later.
    #[error("it is busy; try again")]
    Busy,
    /// The request may still take effect.
    #[error(transparent)]
    Unanswered(#[from] Unanswered),
}

impl Groups {
    /// Addresses the member of `group` on the node `peer`. Nothing is sent yet.
    pub(super) fn member_at(
        &self,
        group: GroupId,
        peer: PeerId,
        key: Option<&str>,
    ) -> MemberClient<'_> {
        MemberClient {
            peer_table: self.peer_table(),
            group,
            peer,
            key: options::derived(key),
        }
    }
}

impl MemberClient<'_> {
    /// Has the member execute a request. The member may be this node's own.
    pub(super) async fn ask<R: Order>(&self, request: R) -> Result<R::Response, AskError> {
        if let Some(member) = self.local()? {
            return Ok(Box::pin(request.execute(self.peer_table, &member)).await);
        }
        let time_limit = request.time_limit();
        self.ask_remote(request, time_limit).await
    }

    /// Like [`ask`](Self::ask), for an operation on several members. The inner error says why this member has failed.
    ///
    /// Only a refusal is an outer error, because the operator must correct its credentials before it asks any other member.
    pub(super) async fn ask_or_explain<T, R: Order<Response = Result<T, ErrorText>>>(
        &self,
        request: R,
    ) -> Result<Result<T, ErrorText>, Refusal> {
        match self.ask(request).await {
            Ok(result) => Ok(result),
            Err(AskError::Refused(why)) => Err(why),
            Err(why @ (AskError::Busy | AskError::Unanswered(Unanswered::NoPart))) => {
                Ok(Err(ErrorText::of(why)))
            }
            Err(why) => Ok(Err(error_text!("it does not answer: {why}"))),
        }
    }

    /// Has another node execute a request.
    pub(super) async fn ask_remote<R: Request>(
        &self,
        request: R,
        time_limit: Duration,
    ) -> Result<R::Response, AskError> {
        let (response, ..) = self.exchange(request, time_limit).await?;
        Ok(response)
    }

    /// Begins a transfer with another node.
    pub(super) async fn open<R: Opens>(
        &self,
        request: R,
    ) -> Result<(R::Response, Transfer<R::Upload, R::Download>), AskError> {
        let (response, conn, halves) = self.exchange(request, R::TIME_LIMIT).await?;
        Ok((response, Transfer::new(conn, halves, R::MAX_FRAME)))
    }

    /// The member, if it runs on this node. The node's own program needs the key, like any other operator.
    pub(super) fn local(&self) -> Result<Option<Arc<LocalMember>>, AskError> {
        match self.peer_table.local_member(&self.group) {
            Some(member) if member.me().peer != self.peer => Ok(None),
            Some(member) if !member.keys().accepts(&self.key) => {
                Err(AskError::Refused(Refusal::Key))
            }
            member => Ok(member),
        }
    }

    /// Sends a request with the proof of the key, and checks the member's proof in the reply.
    async fn exchange<R: Request>(
        &self,
        request: R,
        time_limit: Duration,
    ) -> Result<(R::Response, PeerConnection, Halves), AskError> {
        let request: AnyRequest = request.into();
        let needs_proof = !request.is_for_node();
        let (conn, halves) = self.send(request).await?;

        let mut link = Link::<(), Reply<R::Response>>::resume(halves, MAX_FRAME);
        let reply = within(time_limit, link.rx.answer()).await;
        let Accepted { proof, response } = match reply.map_err(Unanswered::link)? {
            Ok(accepted) => accepted,
            Err(Rejection::Refused(why)) => return Err(AskError::Refused(why)),
            Err(Rejection::Busy) => return Err(AskError::Busy),
        };
        let is_valid = |proof| conn.is_proof(proof, &self.key, End::Member, self.group);
        if needs_proof && !proof.is_some_and(is_valid) {
            return Err(AskError::Refused(Refusal::Key));
        }
        Ok((response, conn, link.into_halves()))
    }

    async fn send(&self, request: AnyRequest) -> Result<(PeerConnection, Halves), Unanswered> {
        let group = self.group;
        let (header, max_request) = match request {
            AnyRequest::Delete(_) => (Header::Deletion, MAX_DELETION),
            _ => (Header::Order { group }, MAX_REQUEST),
        };
        let steps = |conn: PeerConnection| async move {
            let halves = header.open(&conn.connection).await?;
            let mut link = Link::<Envelope, ()>::resume(halves, max_request);
            let proof = conn.proof_as(&self.key, End::Operator, group);
            link.tx.send(&Envelope { request, proof }).await?;
            Ok((conn, link.into_halves()))
        };
        ask(self.peer_table, self.peer, TIMEOUT, steps).await
    }
}
