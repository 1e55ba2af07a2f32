//! Waiting for a state of a producer or consumer.

use mosaik_base::rt::{Tasks, watch};
use mosaik_net::mesh::condition::{Wait, Watched, condition_methods};

use crate::{
    node::Node,
    reason::WatchedHandle,
    subscribers::{Status, Subscriber},
};

/// Creates futures that wait for a state of a producer or consumer. Returned by `when()`.
///
/// A *subscription* connects one producer to one consumer.
#[derive(Clone, Debug)]
pub struct When {
    status: watch::Receiver<Status>,
    node: Node,
    of: WatchedHandle,
    is_negated: bool,
}

impl When {
    pub(super) fn new(status: watch::Receiver<Status>, node: Node, of: WatchedHandle) -> Self {
        Self {
            status,
            node,
            of,
            is_negated: false,
        }
    }

    /// Waits until a producer has the required number of consumers (`online_when`, default 1), or
    /// until a consumer has a producer.
    pub fn online(&self) -> Condition {
        Condition(Wait::new(self.clone(), Kind::Online, self.is_negated))
    }

    /// The opposite of [`online`](Self::online).
    pub fn offline(&self) -> Condition {
        self.online().not()
    }

    /// Waits for at least one subscription. See [`Condition::at_least`] and
    /// [`Condition::with_tag`].
    pub fn subscribed(&self) -> Condition {
        self.at_least(1)
    }

    /// Waits until there are no subscriptions.
    pub fn unsubscribed(&self) -> Condition {
        self.subscribed().not()
    }

    /// Waits for at least `count` subscriptions.
    pub fn at_least(&self, count: usize) -> Condition {
        self.online().at_least(count)
    }

    /// Waits for a subscription with a peer that has `tag`.
    pub fn with_tag(&self, tag: impl Into<String>) -> Condition {
        self.online().with_tag(tag)
    }
}

/// A future that completes while a state holds.
///
/// A condition is level-triggered: it completes immediately if the state already holds. Conditions
/// are cancel-safe, and a clone can be awaited again. After the network stops, a condition
/// completes only if it holds for the final state. If waiting for a connection takes over 5
/// seconds, one warning with the cause is logged.
#[derive(Clone, Debug)]
#[must_use = "a condition does nothing unless awaited"]
pub struct Condition(Wait<When>);

impl Condition {
    /// Requires at least `count` subscriptions. Turns an `online` condition into a `subscribed`
    /// condition.
    pub fn at_least(mut self, count: usize) -> Self {
        match self.0.wanted_mut() {
            Kind::Subscribed { at_least, .. } => *at_least = count,
            online => {
                *online = Kind::Subscribed {
                    at_least: count,
                    tags: Vec::new(),
                };
            }
        }
        self
    }

    /// Counts only subscriptions with peers that have `tag`. If called repeatedly, a peer must have
    /// all the tags.
    pub fn with_tag(mut self, tag: impl Into<String>) -> Self {
        match self.0.wanted_mut() {
            Kind::Subscribed { tags, .. } => tags.push(tag.into()),
            Kind::Online => return self.at_least(1).with_tag(tag),
        }
        self
    }
}

condition_methods!();

#[derive(Clone, Debug)]
pub enum Kind {
    Online,
    Subscribed { at_least: usize, tags: Vec<String> },
}

impl Watched for When {
    type Wanted = Kind;

    fn holds(&self, wanted: &Kind) -> bool {
        let status = self.status.borrow();
        match wanted {
            Kind::Online => status.online,
            Kind::Subscribed { at_least, tags } if tags.is_empty() => {
                status.subscribers.len() >= *at_least
            }
            Kind::Subscribed { at_least, tags } => {
                let discovery = self.node.discovery();
                let me = discovery.me();
                let catalog = discovery.catalog();
                let tagged = |subscriber: &&Subscriber| {
                    let entry = if subscriber.peer == me.peer() {
                        Some(me.clone())
                    } else {
                        catalog.get(&subscriber.peer)
                    };
                    entry.is_some_and(|entry| tags.iter().all(|tag| entry.has_tag(tag)))
                };
                status.subscribers.iter().filter(tagged).count() >= *at_least
            }
        }
    }

    fn changed(&self, wanted: &Kind) -> impl Future<Output = Result<(), watch::Closed>> + Send {
        let needs_catalog = matches!(wanted, Kind::Subscribed { tags, .. } if !tags.is_empty());
        let mut status = self.status.clone();
        let mut catalog = self.node.discovery().snapshots();
        status.mark_unchanged();
        catalog.mark_unchanged();
        async move {
            tokio::select! {
                biased;
                result = status.changed() => result,
                result = catalog.changed(), if needs_catalog => result,
            }
        }
    }

    fn timer_tasks(&self, _: &Kind) -> Option<&Tasks> {
        Some(self.node.tasks())
    }

    fn report(&self) {
        self.of.report(&self.node);
    }
}
