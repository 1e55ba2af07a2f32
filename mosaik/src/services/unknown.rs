//! The arguments of a client that a server does not know. A field at any depth of a request counts as an argument.

use std::sync::{Arc, Mutex};

use tracing::warn;

use super::{
    method::Declaration,
    proto::message::{Cause, Failure, Signature},
};
use crate::{
    compact::VecSet,
    id::PeerId,
    rt::lock,
    schema::{FullSchema, Plan},
};

/// The most arguments of which a node warns. Peers choose the names.
const MAX_WARNINGS: usize = 1024;

/// A client's view of the arguments of one method that one server skips.
#[derive(Debug)]
pub(super) struct Unknown {
    /// The plan by which the server reads a request.
    pub(super) plan: Arc<Plan>,
    /// The defaults of the arguments, if the method denies other values.
    allowed: Option<Arc<FullSchema>>,
}

impl Unknown {
    /// Compares a client's method with the signature that its server expects of clients.
    pub(super) fn find(own: &Declaration, expected: &Signature) -> Result<Option<Self>, String> {
        if own.signature.schema == expected.schema {
            return Ok(None);
        }
        let read = Declaration::written(expected)?;
        let written = Declaration::written(&own.signature)?;
        if read.difference(&written).is_none() {
            return Ok(None);
        }
        let plan = read.plan_of_peer(&written)?;
        let skips = plan.unknown_fields().next().is_some();
        Ok(skips.then(|| Self {
            plan: plan.into(),
            allowed: own.request_defaults.clone(),
        }))
    }

    /// Checks that the server may get a request.
    pub(super) fn check(&self, request: &[u8]) -> Result<(), Failure> {
        let Some(allowed) = &self.allowed else {
            return Ok(());
        };
        self.plan
            .check_unknown(request, Some(allowed))
            .map_err(|why| {
                Failure::not_run(
                    Cause::Undecodable,
                    format!("the server cannot read the request: {why}"),
                )
            })
    }
}

/// The services and arguments of which a node has warned.
#[derive(Debug, Default)]
pub(super) struct Warnings(Mutex<VecSet<(String, String)>>);

impl Warnings {
    /// Logs one warning for each argument, however many sessions have it.
    pub(super) fn log<'a>(
        &self,
        service: &str,
        server: PeerId,
        arguments: impl Iterator<Item = &'a str>,
    ) {
        for argument in arguments {
            let mut warned = lock(&self.0);
            if warned.len() < MAX_WARNINGS && warned.insert((service.into(), argument.into())) {
                warn!(service, argument, server = %server.short(), "a server does not know an argument of its client");
            }
        }
    }
}
