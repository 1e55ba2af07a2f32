//! A fake of a system outside the network, such as a database.

use std::{
    fmt,
    sync::{Arc, Mutex},
    time::Duration,
};

use mosaik_base::rt::{self, lock};
use tokio::sync::oneshot;

use super::World;

const DEFAULT_LATENCY: Duration = Duration::from_millis(10);

/// A system outside the network, such as a database, whose state is a `T`. Clones are the same system.
///
/// The state survives the crashes of all hosts, and cuts between hosts do not affect it. A request takes effect even if
/// its caller crashes or is cancelled after sending it. Concurrent requests can overtake each other.
pub struct External<T> {
    inner: Arc<Inner<T>>,
}

struct Inner<T> {
    world: World,
    state: Mutex<T>,
    line: Mutex<Line>,
}

/// The conditions of each request and each answer.
#[derive(Clone, Copy, Debug)]
struct Line {
    latency: Duration,
    loss: f64,
}

/// A request to an [`External`] system was lost, or its answer was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the external system did not answer; the request may have taken effect")]
pub struct NoAnswer;

impl<T: Send + 'static> External<T> {
    /// Creates a system in `world`, whose seed determines all delays and losses.
    pub fn new(world: &World, state: T) -> Self {
        let line = Line {
            latency: DEFAULT_LATENCY,
            loss: 0.0,
        };
        let inner = Inner {
            world: world.clone(),
            state: Mutex::new(state),
            line: Mutex::new(line),
        };
        Self {
            inner: Arc::new(inner),
        }
    }

    /// Sends `request`, which runs atomically on the state, and returns its output. A panic in `request` fails the run.
    ///
    /// # Errors
    /// Fails if the request or the answer is [lost](Self::set_loss).
    pub async fn call<R: Send + 'static>(
        &self,
        request: impl FnOnce(&mut T) -> R + Send + 'static,
    ) -> Result<R, NoAnswer> {
        let system = self.clone();
        let (sender, receiver) = oneshot::channel();
        self.inner.world.spawn_outside(async move {
            let answer = system.travel().await.map(|()| system.with(request));
            // The caller may have crashed.
            drop(sender.send(answer));
        });
        let answer = receiver.await.map_err(|_| NoAnswer)??;
        self.travel().await.map(|()| answer)
    }

    /// Runs `access` on the state at once and without faults, for the checks of a scenario.
    pub fn with<R>(&self, access: impl FnOnce(&mut T) -> R) -> R {
        access(&mut lock(&self.inner.state))
    }

    /// Delays each request and each answer by a random time of up to `longest`. Default: 10 ms.
    pub fn set_latency(&self, longest: Duration) {
        lock(&self.inner.line).latency = longest;
    }

    /// Loses each request and each answer with this probability. A value of 1 is an outage. Default: 0.
    ///
    /// # Panics
    /// Panics unless `probability` is between 0 and 1.
    pub fn set_loss(&self, probability: f64) {
        assert!(
            (0.0..=1.0).contains(&probability),
            "a loss of {probability} is not between 0 and 1"
        );
        lock(&self.inner.line).loss = probability;
    }

    /// Delays or loses one request or answer.
    async fn travel(&self) -> Result<(), NoAnswer> {
        const STEPS: u64 = 1 << 32;
        let world = &self.inner.world;
        let line = *lock(&self.inner.line);
        rt::sleep(world.random_duration(line.latency)).await;
        let drawn = world.random(0..STEPS) as f64 / STEPS as f64;
        if drawn < line.loss {
            Err(NoAnswer)
        } else {
            Ok(())
        }
    }
}

impl<T> Clone for External<T> {
    fn clone(&self) -> Self {
        Self {
            inner: self.inner.clone(),
        }
    }
}

impl<T> fmt::Debug for External<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("External")
            .field("line", &*lock(&self.inner.line))
            .finish_non_exhaustive()
    }
}
