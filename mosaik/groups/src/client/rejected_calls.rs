//! Builds the errors of calls that the group rejects, and remembers for health the last call that did not fit its schema.

use std::time::Duration;

use mosaik_base::{
    id::PeerId,
    rt::{self, Instant},
    status::suggest,
};

use super::local_group::LocalGroup;
use crate::{
    common::error::{GroupError, Refusal, Unsupported},
    message::result::Declined,
    proto::upgrade::Wait,
    schema::{SchemaTag, Untranslatable},
};

/// How long health reports a call that did not fit the group's schema, unless the schema changes first.
const UNFIT_CALL_REPORTED: Duration = Duration::from_secs(600);

/// The latest call that was rejected because it did not fit the group's schema.
#[derive(Clone, Copy)]
pub(super) struct UnfitCall {
    method: u64,
    schema: Option<SchemaTag>,
    at: Instant,
}

impl LocalGroup {
    /// The error for commands that a member has not admitted.
    pub(crate) fn declined(&self, why: Declined) -> GroupError {
        match why {
            Declined::Unsupported { command, peer } => self.unsupported(command, peer),
            Declined::NoRoom => GroupError::Busy,
            Declined::Panics { message } => GroupError::Panicked {
                command: 0,
                method: None,
                message,
            },
            Declined::NeedsOperator { by } => GroupError::Refused(Refusal::Operator { by }),
        }
    }

    /// The error for a command or query that `peer` does not know.
    pub fn unsupported(&self, number: u64, peer: PeerId) -> GroupError {
        if self.program().schemas().get().is_early(number) {
            let why = "the command exists only in the new types".into();
            return self.untranslatable(
                Untranslatable {
                    method: number,
                    why,
                },
                peer,
            );
        }
        let command = self.program().name(number);
        GroupError::Unsupported(Box::new(Unsupported {
            command,
            peer,
            schema: None,
            non_exhaustive: (),
        }))
    }

    /// The error for a call that does not fit the schema that `asked` serves. Also records the call for health.
    pub(crate) fn untranslatable(
        &self,
        Untranslatable { method, why }: Untranslatable,
        asked: PeerId,
    ) -> GroupError {
        let call = UnfitCall {
            method,
            schema: self.served_schema(),
            at: rt::now(),
        };
        *rt::lock(&self.unfit_call) = Some(call);
        let wait = self.program().schemas().upgrade().wait.clone();
        let peer = match &wait {
            Some(Wait::Peers(peers)) => peers.first().copied(),
            _ => None,
        };
        let wait = match wait {
            Some(wait) => wait.describe(&suggest("group upgrade {}", &[self.name()])),
            None => format!("see {}", suggest("group show {}", &[self.name()])),
        };
        GroupError::Unsupported(Box::new(Unsupported {
            command: self.program().name(method),
            peer: peer.unwrap_or(asked),
            schema: Some(format!("{why}; {wait}")),
            non_exhaustive: (),
        }))
    }

    /// The method of a recent call that did not fit the schema which the group still has.
    pub(crate) fn unfit_method(&self) -> Option<String> {
        let call = (*rt::lock(&self.unfit_call))?;
        let is_recent = call.at.elapsed() < UNFIT_CALL_REPORTED;
        let has_switched = self
            .served_schema()
            .is_some_and(|tag| Some(tag) != call.schema);
        (is_recent && !has_switched).then(|| self.program().name(call.method))
    }

    /// The schema in which calls are sent now, if there is a route.
    fn served_schema(&self) -> Option<SchemaTag> {
        let route = self.routes().borrow().clone().ok()??;
        Some(route.translation(self.program().schemas()).tag())
    }
}
