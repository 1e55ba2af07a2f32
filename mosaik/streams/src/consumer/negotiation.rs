//! Chooses the schema with which a consumer subscribes to one producer.
//!
//! If the producer announces another fingerprint, the consumer fetches the producer's schema and
//! plans how to read it by name. The consumer then subscribes with that schema. A producer
//! accepts only its own schema, so the plan matches its bytes.

use std::sync::Arc;

use mosaik_base::schema::{Fingerprint, Plan, Schema};
use tracing::info;

use crate::topic::Topic;

/// The result of comparing a consumer's type with the last known schema of a producer.
#[derive(Clone, Debug, Default)]
pub(crate) struct Negotiation {
    fingerprint: Option<Fingerprint>,
    reading: Reading,
}

#[derive(Clone, Debug, Default)]
enum Reading {
    /// The schemas are equal, or one of them is unknown.
    #[default]
    ByPosition,
    ByName {
        written: Arc<Schema>,
        plan: Arc<Plan>,
    },
    /// The consumer subscribes with its own schema, so that the producer logs the refusal too.
    Impossible(String),
}

impl Negotiation {
    /// Whether to fetch the producer's schema before subscribing. A plan is confirmed each time,
    /// because the catalog may be stale.
    pub(crate) fn needs_schema(&self, topic: &Topic, announced: Option<Fingerprint>) -> bool {
        if topic.schema.is_none() || topic.is_stated() {
            return false;
        }
        let known = [None, topic.fingerprint(), self.fingerprint];
        self.written().is_some() || !known.contains(&announced)
    }

    /// Plans how to read `written`, unless that schema is the last known schema.
    pub(crate) fn learn(&mut self, topic: &Topic, written: Option<&Schema>) {
        let (own, resolve, written) = match (&topic.schema, topic.resolve, written) {
            (Some(own), Some(resolve), Some(written)) => (own, resolve, written),
            // There is nothing to plan, and the plan for an earlier schema must not be used.
            _ => {
                *self = Self::default();
                return;
            }
        };
        // Lengths are compared at each subscription, because the fingerprint does not cover them.
        let written = written.with_aliases().without_lengths();
        let fingerprint = Some(written.fingerprint());
        if std::mem::replace(&mut self.fingerprint, fingerprint) == fingerprint {
            return;
        }
        let Some(difference) = own.with_aliases().difference(&written) else {
            self.reading = Reading::ByPosition;
            return;
        };
        self.reading = match resolve(own, &written) {
            Ok(plan) => {
                info!(
                    topic = topic.name,
                    difference, "reading a producer's messages by name"
                );
                Reading::ByName {
                    written: Arc::new(written),
                    plan: Arc::new(plan),
                }
            }
            Err(reason) => Reading::Impossible(reason.into()),
        };
    }

    /// The producer's schema, if the consumer reads it by name.
    pub(crate) fn written(&self) -> Option<&Schema> {
        match &self.reading {
            Reading::ByName { written, .. } => Some(written),
            _ => None,
        }
    }

    /// The plan for the messages of a subscription with [`written`](Self::written).
    pub(crate) fn plan(&self) -> Option<Arc<Plan>> {
        match &self.reading {
            Reading::ByName { plan, .. } => Some(plan.clone()),
            _ => None,
        }
    }

    /// Adds the consumer's reason to a refusal. The producer names only the first difference, which
    /// may be harmless.
    pub(crate) fn explain(&self, refusal: &mut String) {
        if let Reading::Impossible(reason) = &self.reading {
            refusal.push_str("; ");
            refusal.push_str(reason);
        }
    }
}
