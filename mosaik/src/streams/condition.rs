//! Waiting for a state of a producer or consumer.

use std::{
    fmt,
    future::Future,
    pin::Pin,
    task::{Context, Poll},
};

use futures::future::BoxFuture;

use super::{
    handle::Inner,
    reason::WatchedHandle,
    subscribers::{Status, Subscriber},
};
use crate::{
    discovery::Catalog,
    rt::{Patience, watch},
};

/// Creates futures that wait for a state of a producer or consumer. Returned by `when()`.
///
/// A *subscription* connects one producer to one consumer.
#[derive(Clone, Debug)]
pub struct When {
    status: watch::Receiver<Status>,
    streams: Inner,
    of: WatchedHandle,
}

impl When {
    pub(super) fn new(status: watch::Receiver<Status>, streams: Inner, of: WatchedHandle) -> Self {
        Self {
            status,
            streams,
            of,
        }
    }

    /// Waits until a producer has the required number of consumers (`online_when`, default 1), or
    /// until a consumer has a producer.
    pub fn online(&self) -> Condition {
        self.condition(Kind::Online)
    }

    /// The opposite of [`online`](Self::online).
    pub fn offline(&self) -> Condition {
        self.online().not()
    }

    /// Waits for at least one subscription. See [`Condition::at_least`] and
    /// [`Condition::with_tag`].
    pub fn subscribed(&self) -> Condition {
        self.condition(Kind::Subscribed {
            at_least: 1,
            tags: Vec::new(),
        })
    }

    /// Waits until there are no subscriptions.
    pub fn unsubscribed(&self) -> Condition {
        self.subscribed().not()
    }

    fn condition(&self, kind: Kind) -> Condition {
        Condition {
            kind,
            negated: false,
            when: self.clone(),
            waiting: None,
        }
    }
}

#[derive(Clone, Debug)]
enum Kind {
    Online,
    Subscribed { at_least: usize, tags: Vec<String> },
}

/// A future that completes while a state holds.
///
/// A condition is level-triggered: it completes immediately if the state already holds. Conditions
/// are cancel-safe, and a clone can be awaited again. After the network stops, a condition
/// completes only if it holds for the final state. If waiting for a connection takes over 5
/// seconds, one warning with the cause is logged.
#[must_use = "a condition does nothing unless awaited"]
pub struct Condition {
    kind: Kind,
    negated: bool,
    when: When,
    waiting: Option<BoxFuture<'static, ()>>,
}

impl Condition {
    /// Requires at least `count` subscriptions. Turns an `online` condition into a `subscribed`
    /// condition.
    pub fn at_least(mut self, count: usize) -> Self {
        match &mut self.kind {
            Kind::Subscribed { at_least, .. } => *at_least = count,
            Kind::Online => {
                self.kind = Kind::Subscribed {
                    at_least: count,
                    tags: Vec::new(),
                };
            }
        }
        self.waiting = None;
        self
    }

    /// Counts only subscriptions with peers that have `tag`. If called repeatedly, a peer must have
    /// all the tags.
    pub fn with_tag(mut self, tag: impl Into<String>) -> Self {
        match &mut self.kind {
            Kind::Subscribed { tags, .. } => tags.push(tag.into()),
            Kind::Online => {
                self.kind = Kind::Subscribed {
                    at_least: 1,
                    tags: vec![tag.into()],
                };
            }
        }
        self.waiting = None;
        self
    }

    /// Negates the condition.
    #[expect(
        clippy::should_implement_trait,
        reason = "`Not` cannot be called in a chain without an import"
    )]
    pub fn not(mut self) -> Self {
        self.negated = !self.negated;
        self.waiting = None;
        self
    }

    /// Whether the state holds now.
    pub fn holds(&self) -> bool {
        self.evaluate(
            &self.when.status.borrow(),
            &self.when.streams.discovery().catalog(),
        )
    }

    fn evaluate(&self, status: &Status, catalog: &Catalog) -> bool {
        let holds = match &self.kind {
            Kind::Online => status.online,
            Kind::Subscribed { at_least, tags } if tags.is_empty() => {
                status.subscribers.len() >= *at_least
            }
            Kind::Subscribed { at_least, tags } => {
                let me = self.when.streams.discovery().me();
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
        };
        holds != self.negated
    }

    async fn wait(self) {
        let mut status = self.when.status.clone();
        let mut catalog = self.when.streams.discovery().snapshots();
        let needs_catalog = matches!(&self.kind, Kind::Subscribed { tags, .. } if !tags.is_empty());
        let mut patience = Patience::new(self.when.streams.tasks());
        // A long wait for disconnection is normal, so do not warn about it.
        let late = || {
            if !self.negated {
                self.when.of.report(&self.when.streams);
            }
        };
        loop {
            status.mark_unchanged();
            catalog.mark_unchanged();
            if self.evaluate(&status.borrow(), &catalog.borrow()) {
                return;
            }
            let changed = async {
                tokio::select! {
                    biased;
                    result = status.changed() => result,
                    result = catalog.changed(), if needs_catalog => result,
                }
            };
            if patience.wait(changed, late).await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}

impl Clone for Condition {
    fn clone(&self) -> Self {
        Self {
            kind: self.kind.clone(),
            negated: self.negated,
            when: self.when.clone(),
            waiting: None,
        }
    }
}

impl Future for Condition {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let waiting = match self.waiting.take() {
            Some(waiting) => waiting,
            None => Box::pin(self.clone().wait()),
        };
        let waiting = self.waiting.insert(waiting);
        let result = waiting.as_mut().poll(cx);
        if result.is_ready() {
            self.waiting = None;
        }
        result
    }
}

impl fmt::Debug for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Condition")
            .field("kind", &self.kind)
            .field("negated", &self.negated)
            .finish_non_exhaustive()
    }
}
