//! Calls a service whose types are not compiled into this program.
//!
//! The client asks one server for its methods, and declares the server's types as its own. The call
//! then takes the way of any other call. Unless the method is balanced, the call goes only to that
//! server, because a server with other types could ignore a field of the request.

use std::{future::poll_fn, sync::Arc, time::Duration};

use bytes::Bytes;
use mosaik_base::{
    error_text::ErrorText,
    id::PeerId,
    schema::{FullSchema, Schema},
    trace::TraceContext,
};

use super::{
    attempts::{Answered, Deadline, Lease, Request},
    connect,
    hooked::Around,
    routes::{Config, Routes, Target},
};
use crate::{
    error::CallError,
    hook::Hooks,
    method::Declaration,
    node::Node,
    proto::{
        message::{Extras, Served, Signature},
        metadata::Metadata,
    },
    requirements::Requirements,
};

/// A method as a server describes it.
#[derive(Debug)]
pub struct DynamicMethod {
    node: Arc<Node>,
    pub service: String,
    pub server: PeerId,
    /// The declaration of a client.
    pub signature: Signature,
    pub takes: Schema,
    pub returns: Schema,
    /// The sessions with all servers, if the calls are balanced.
    balanced: Option<Arc<Lease>>,
}

impl DynamicMethod {
    /// Asks a server for the methods of a service.
    pub(crate) async fn list(
        node: Arc<Node>,
        service: &str,
        server: PeerId,
    ) -> Result<Vec<Self>, ErrorText> {
        let connection = node.mesh.connect(&server).await;
        let connection = connection.map_err(|error| format!("it cannot be reached: {error}"))?;
        let asked = connect::describe(&connection, service);
        let methods = asked.await.map_err(ErrorText::of)??;
        let method = |served: Served| {
            Ok(Self {
                node: node.clone(),
                service: service.into(),
                server,
                takes: Declaration::written(&served.client)?,
                returns: Declaration::written(&served.server)?,
                signature: served.client,
                balanced: None,
            })
        };
        methods.into_iter().map(method).collect()
    }

    /// Keeps a session with each server from now on, and lets each call choose among them.
    ///
    /// A server that lacks an argument gets only the calls in which that argument has its value in `defaults`.
    pub fn balance(&mut self, timeout: Duration, defaults: Option<FullSchema>) {
        self.balanced = Some(self.connect(timeout, defaults));
    }

    fn connect(&self, timeout: Duration, defaults: Option<FullSchema>) -> Arc<Lease> {
        let declaration =
            Declaration::fetched(self.signature.clone(), self.returns.clone(), defaults);
        let config = Config {
            name: self.service.clone(),
            methods: declaration.map(|method| vec![method]),
            timeout,
            fail_fast: false,
            is_checked: true,
            requirements: Requirements::NONE,
            hooks: Hooks::default(),
        };
        let routes = Arc::new(Routes::new(config, self.node.clone()));
        connect::start(&routes);
        Arc::new(Lease(routes))
    }

    /// Sends an encoded request. Waits for the answer or the first item.
    pub async fn call(
        &self,
        payload: Bytes,
        metadata: Metadata,
        trace: Option<TraceContext>,
        timeout: Duration,
    ) -> Result<DynamicAnswers, CallError> {
        let (lease, target) = match &self.balanced {
            Some(lease) => (lease.clone(), Target::Any),
            None => (self.connect(timeout, None), Target::Peer(self.server)),
        };
        let awaits_opening = self.signature.is_stream && self.returns.name() == Some("Result");
        let mut request = Request {
            lease,
            method: 0,
            payload,
            target,
            deadline: Deadline::after(timeout),
            fail_fast: false,
            trace,
            extras: Extras {
                metadata,
                awaits_opening,
                ..Extras::default()
            },
        };
        // Without hooks, this only checks the metadata.
        Around::enter(&mut request).await?;
        let mut answered = request.run().await?;
        let continues = self.signature.is_stream && answered.first.is_some();
        answered
            .first
            .take_if(|payload| awaits_opening && payload.is_empty());
        Ok(DynamicAnswers {
            continues,
            answered,
        })
    }
}

/// The encoded answer of a call, or the items of its stream.
#[derive(Debug)]
pub struct DynamicAnswers {
    answered: Answered,
    /// Whether items may follow the first item.
    continues: bool,
}

impl DynamicAnswers {
    pub async fn next(&mut self) -> Result<Option<Bytes>, CallError> {
        match self.answered.first.take() {
            None if self.continues => {
                let item = poll_fn(|cx| self.answered.attempt.poll_next(cx)).await;
                item.map_err(|failure| self.answered.error(failure))
            }
            first => Ok(first),
        }
    }
}
