//! Keeps a call from a server that would drop one of its arguments. A field at any depth of a request counts as an argument.
//!
//! Only the client knows the defaults of such arguments, so the client checks each request before it sends it. The
//! exception is JSON that no outline describes, in which only the server can tell which fields its type ignores.

use std::sync::Arc;

use bytes::Bytes;
use mosaik_base::{
    error_text::ErrorText,
    schema::{
        FullSchema, Plan,
        leaf::{self, Outline, Rewrite},
    },
};

use super::{
    method::Declaration,
    proto::message::{Cause, Failure, Served},
};

/// A client's view of the arguments of one method that one server lacks.
#[derive(Debug)]
pub(super) enum Unknown {
    Postcard {
        /// The plan by which the server reads a request.
        plan: Arc<Plan>,
        /// The client's type, with the defaults of its arguments.
        defaults: Box<FullSchema>,
    },
    Json {
        /// The server's type.
        reader: Outline,
        /// The client's type.
        rewrite: Rewrite,
    },
}

impl Unknown {
    /// Compares a client's method with the server's. Returns `None` if the server can be given any request.
    pub(super) fn find(own: &Declaration, served: &Served) -> Result<Option<Self>, ErrorText> {
        if let (Some(written), Some(read)) = (&own.outlines().request, &served.request_outline)
            && written != read
        {
            return Ok(Some(Self::Json {
                reader: Outline::decode(read)?,
                rewrite: own.types.written.rewrite,
            }));
        }
        if own.signature.schema == served.client.schema {
            return Ok(None);
        }
        let read = Declaration::written(&served.client)?;
        let written = Declaration::written(&own.signature)?;
        if read.difference(&written).is_none() {
            return Ok(None);
        }
        let plan = read.plan_of_peer(&written)?;
        if plan.unknown_fields().next().is_none() {
            return Ok(None);
        }
        let defaults = own.request_defaults();
        Ok(Some(Self::Postcard {
            plan: plan.into(),
            defaults: Box::new(defaults.unwrap_or_else(|| FullSchema::bare(&written))),
        }))
    }

    /// Returns the request to send to the server. Fails if an argument that the server lacks doesn't have its default.
    pub(super) fn prepare(&self, request: Bytes) -> Result<Bytes, Failure> {
        let prepared = match self {
            Self::Postcard { plan, defaults } => {
                plan.check_unknown(&request, defaults).map(|()| request)
            }
            Self::Json { reader, rewrite } => {
                leaf::without_unknown(&request, reader, *rewrite).map(Bytes::from)
            }
        };
        prepared.map_err(|why| {
            Failure::not_run(
                Cause::Undecodable,
                format!("the server cannot read the request: {why}"),
            )
        })
    }
}
