//! The shares of closed producers.
//!
//! The node's next producer of a topic begins these shares at once, so that no message passes their workers by. Its
//! `flush` also reports the abandoned jobs that no earlier `flush` has reported.

use std::collections::BTreeMap;

use mosaik_base::{
    error_text::{ErrorText, error_text},
    rt::{self, Instant},
};
use tracing::warn;

use super::{shares::Inheritance, topic_producer::TopicProducer};

/// The number of topics with kept shares at which a producer of a further topic needs an idle topic to give way.
const MAX_TOPICS: usize = 16_384;

/// The shares by the topic's name.
#[derive(Debug, Default)]
pub(crate) struct FormerShares(BTreeMap<String, Kept>);

#[derive(Debug)]
struct Kept {
    shares: Inheritance,
    /// The epoch of the closed producer.
    epoch: u64,
    closed: Instant,
}

impl FormerShares {
    /// Keeps the shares of the topic's last live producer. Close that producer first, so that no further share begins.
    pub(crate) fn keep(&mut self, producer: &TopicProducer) {
        let kept = Kept {
            shares: producer.state().shares.inheritance(),
            epoch: producer.epoch(),
            closed: rt::now(),
        };
        if !kept.shares.is_empty() {
            self.0.insert(producer.topic().name.clone(), kept);
        }
    }

    /// Whether a producer of `topic` needs [`make_room`](Self::make_room) first.
    pub(crate) fn is_full_for(&self, topic: &str) -> bool {
        self.0.len() >= MAX_TOPICS && !self.0.contains_key(topic)
    }

    /// Forgets the oldest topic whose shares have neither workers nor jobs to report.
    ///
    /// # Errors
    /// Returns the reason for refusing a producer if there is no such topic.
    pub(crate) fn make_room(
        &mut self,
        may_have_worker: impl Fn(&str) -> bool,
    ) -> Result<(), ErrorText> {
        let idle = (self.0.iter())
            .filter(|(topic, kept)| kept.shares.owes_no_report() && !may_have_worker(topic));
        let Some((topic, _)) = idle.min_by_key(|(_, kept)| kept.closed) else {
            return Err(error_text!(
                "this node keeps the shares of {MAX_TOPICS} topics without a producer, and each has a worker or \
                 unreported jobs: `flush` and `remove_share` before a producer is dropped"
            ));
        };
        warn!(topic, "the idle shares of a closed producer give way");
        self.0.remove(&topic.clone());
        Ok(())
    }

    /// Forgets a share that was removed from a closed producer, unless a later producer has taken the shares.
    pub(crate) fn forget(&mut self, producer: &TopicProducer, share: &str) {
        let kept = self.0.get_mut(&producer.topic().name);
        if let Some(kept) = kept.filter(|kept| kept.epoch == producer.epoch()) {
            kept.shares.names.retain(|name| name != share);
        }
    }

    /// Takes a topic's shares for its new producer.
    pub(crate) fn take(&mut self, topic: &str) -> Inheritance {
        self.0
            .remove(topic)
            .map(|kept| kept.shares)
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Topics named by their age, the oldest first. Each topic for which `is_owed` holds has an unreported job.
    fn full(is_owed: impl Fn(usize) -> bool) -> FormerShares {
        let began = rt::now();
        let kept = |n: usize| Kept {
            shares: Inheritance::of("workers", is_owed(n).into()),
            epoch: 0,
            closed: began + std::time::Duration::from_secs(n as u64),
        };
        FormerShares((0..MAX_TOPICS).map(|n| (n.to_string(), kept(n))).collect())
    }

    #[test]
    fn full_table_forgets_only_oldest_idle_topic() {
        let mut former = full(|n| n == 0);
        assert!(former.is_full_for("new") && !former.is_full_for("7"));
        former.make_room(|topic| topic == "1").unwrap();
        assert!(!former.is_full_for("new"));
        let is_kept = ["0", "1", "2", "3"].map(|topic| !former.take(topic).is_empty());
        assert_eq!(is_kept, [true, true, false, true]);
    }

    #[test]
    fn full_table_without_idle_topic_refuses_and_forgets_nothing() {
        let mut former = full(|n| n % 2 == 0);
        let refusal = former.make_room(|topic| topic.ends_with(['1', '3', '5', '7', '9']));
        assert!(refusal.unwrap_err().contains("remove_share"));
        assert_eq!(former.0.len(), MAX_TOPICS);
    }
}
