//! Limits the number of steps that run at a time, without letting stuck steps stop the others.

use std::time::Duration;

use tokio::sync::Semaphore;

/// A step that takes longer waits for a peer, and causes little load. It then gives its place up.
const SLOW: Duration = Duration::from_secs(2);

/// Starts steps in the order of their arrival.
#[derive(Debug)]
pub struct Pace(Semaphore);

impl Pace {
    pub fn new(places: usize) -> Self {
        Self(Semaphore::new(places))
    }

    pub async fn run<F: Future + Unpin>(&self, mut step: F) -> F::Output {
        let place = self.0.acquire().await;
        if let Ok(output) = super::timeout(SLOW, &mut step).await {
            return output;
        }
        drop(place);
        step.await
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;
    use crate::rt;

    #[tokio::test(start_paused = true)]
    async fn step_waits_for_a_place_until_earlier_steps_are_slow() {
        let pace = Pace::new(2);
        let began = rt::now();
        let steps = [1, 60, 60, 1].map(|seconds| {
            pace.run(Box::pin(async move {
                let start = began.elapsed().as_secs();
                rt::sleep(Duration::from_secs(seconds)).await;
                start
            }))
        });
        assert_eq!(join_all(steps).await, [0, 0, 1, 2]);
    }
}
