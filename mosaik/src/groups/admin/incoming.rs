//! The ways in which a member can reply to a [`Request`].

use std::time::Duration;

use mosaik_base::wire::MAX_FRAME;
use mosaik_groups::member::peers::PeerConnection;
use mosaik_net::transport::{Halves, Link, LinkError, within};
use serde::Serialize;

use super::{
    message::{Accepted, Proof, Rejection, Reply},
    request::{Opens, Request},
    transfer::{STALL_TIMEOUT, Transfer},
};

/// The stream of an operator that waits for the reply to its request.
pub(super) struct Incoming<'a> {
    pub(super) conn: &'a PeerConnection,
    pub(super) halves: Halves,
    /// Shows the operator that this member knows the group's key. It is set once the operator has proved the same.
    pub(super) proof: Option<Proof>,
}

impl Incoming<'_> {
    /// Sends the response, and ends the stream.
    pub(super) async fn respond<R: Request>(self, response: R::Response) -> Result<(), LinkError> {
        self.respond_within::<R>(STALL_TIMEOUT, response).await
    }

    /// Like [`respond`](Self::respond), for a response that can be much larger than a chunk.
    pub(super) async fn respond_within<R: Request>(
        self,
        time_limit: Duration,
        response: R::Response,
    ) -> Result<(), LinkError> {
        let proof = self.proof;
        self.end_with(time_limit, Ok(Accepted { proof, response }))
            .await
    }

    /// Tells the operator that the request is not executed, and ends the stream.
    pub(super) async fn reject(self, why: Rejection) -> Result<(), LinkError> {
        self.end_with::<()>(STALL_TIMEOUT, Err(why)).await
    }

    /// Sends the response, and keeps the stream open for the data that follows, such as an export.
    pub(super) async fn open<R: Opens>(
        self,
        response: R::Response,
    ) -> Result<Transfer<R::Download, R::Upload>, LinkError> {
        let proof = self.proof;
        let reply = Ok(Accepted { proof, response });
        let mut link = Link::<Reply<R::Response>, ()>::resume(self.halves, MAX_FRAME);
        within(STALL_TIMEOUT, link.tx.send(&reply)).await?;
        Ok(Transfer::new(
            self.conn.clone(),
            link.into_halves(),
            R::MAX_FRAME,
        ))
    }

    async fn end_with<T: Serialize>(
        self,
        time_limit: Duration,
        reply: Reply<T>,
    ) -> Result<(), LinkError> {
        let link = Link::<Reply<T>, ()>::resume(self.halves, MAX_FRAME);
        within(time_limit, link.tx.reply(&reply)).await
    }
}
