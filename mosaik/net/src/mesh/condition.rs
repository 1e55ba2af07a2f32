//! The core of every public `Condition`: waiting for a state, negating it, and warning about a long wait.
//!
//! A subsystem implements [`Watched`] for its `When`, and wraps a [`Wait`] in its own public type.

use std::{
    fmt,
    future::pending,
    task::{Context, Poll, ready},
};

use futures::{FutureExt as _, future::BoxFuture};
use mosaik_base::rt::{Patience, Tasks, watch::Closed};

/// The changing state of a handle.
pub trait Watched: Clone + Send + Sync + 'static {
    /// The description of the state that a condition waits for.
    type Wanted: Clone + fmt::Debug + Send + Sync;

    fn holds(&self, wanted: &Self::Wanted) -> bool;

    /// Completes when the result of `holds` may have changed. Changes count from this call, not from the
    /// first poll. Fails if the state is final.
    fn changed(&self, wanted: &Self::Wanted) -> impl Future<Output = Result<(), Closed>> + Send;

    /// The tasks that run the timer for the warning. `None` if a long wait for this state is normal.
    fn timer_tasks(&self, wanted: &Self::Wanted) -> Option<&Tasks>;

    /// Logs the cause of a long wait.
    fn report(&self);
}

/// A level-triggered wait for a state. A clone starts its own wait.
pub struct Wait<W: Watched> {
    watched: W,
    wanted: W::Wanted,
    is_negated: bool,
    waiting: Option<BoxFuture<'static, ()>>,
}

impl<W: Watched> Wait<W> {
    pub fn new(watched: W, wanted: W::Wanted, is_negated: bool) -> Self {
        Self {
            watched,
            wanted,
            is_negated,
            waiting: None,
        }
    }

    /// Gives access to the wanted state, and ends a wait for the earlier state.
    pub fn wanted_mut(&mut self) -> &mut W::Wanted {
        self.waiting = None;
        &mut self.wanted
    }

    pub fn negated(self) -> Self {
        Self::new(self.watched, self.wanted, !self.is_negated)
    }

    pub fn holds(&self) -> bool {
        self.watched.holds(&self.wanted) != self.is_negated
    }

    pub fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let start = || wait(self.watched.clone(), self.wanted.clone(), self.is_negated).boxed();
        ready!(self.waiting.get_or_insert_with(start).poll_unpin(cx));
        self.waiting = None;
        Poll::Ready(())
    }
}

async fn wait<W: Watched>(watched: W, wanted: W::Wanted, is_negated: bool) {
    // A long wait for the end of a state is normal, so a negated condition does not warn.
    let mut patience = match watched.timer_tasks(&wanted) {
        Some(tasks) if !is_negated => Some(Patience::new(tasks)),
        _ => None,
    };
    loop {
        // Subscribe before the check, so that no change is missed in between.
        let changed = watched.changed(&wanted);
        if watched.holds(&wanted) != is_negated {
            return;
        }
        let changed = match &mut patience {
            Some(patience) => patience.wait(changed, || watched.report()).await,
            None => changed.await,
        };
        if changed.is_err() {
            return pending().await;
        }
    }
}

impl<W: Watched> Clone for Wait<W> {
    fn clone(&self) -> Self {
        Self::new(self.watched.clone(), self.wanted.clone(), self.is_negated)
    }
}

impl<W: Watched> fmt::Debug for Wait<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let not = if self.is_negated { "not " } else { "" };
        write!(f, "{not}{:?}", self.wanted)
    }
}

/// Generates what all conditions have, for a `When` with the field `is_negated` and a `Condition` around a [`Wait`].
#[doc(hidden)]
#[macro_export]
macro_rules! __condition_methods {
    () => {
        impl When {
            /// Negates the condition that follows: `when().not().online()` is `when().online().not()`.
            #[must_use = "name the state that must not hold"]
            pub fn not(&self) -> Self {
                let mut negated = self.clone();
                negated.is_negated = !self.is_negated;
                negated
            }
        }

        impl Condition {
            /// Negates the whole condition, including the parts that follow in the chain.
            #[expect(
                clippy::should_implement_trait,
                reason = "`Not` cannot be called in a chain without an import"
            )]
            pub fn not(self) -> Self {
                Self(self.0.negated())
            }

            /// Whether the condition holds now, as far as this node knows.
            pub fn holds(&self) -> bool {
                self.0.holds()
            }
        }

        impl Future for Condition {
            type Output = ();

            fn poll(
                mut self: ::std::pin::Pin<&mut Self>,
                cx: &mut ::std::task::Context<'_>,
            ) -> ::std::task::Poll<()> {
                self.0.poll(cx)
            }
        }
    };
}
pub use __condition_methods as condition_methods;
