//! A replicated counter for the group benchmarks.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use mosaik::{Group, groups::Durability};
use mosaik_tests::machines::Counter;

use crate::{
    measure::{self, Load},
    nodes::Nodes,
};

/// A counter group that tracks its acknowledged increments.
#[derive(Debug)]
pub(crate) struct Counters {
    groups: Vec<Group<Counter>>,
    acknowledged: u64,
}

impl Counters {
    /// Founds the group on the given nodes.
    pub(crate) async fn start(nodes: &Nodes, durable: Durability) -> anyhow::Result<Self> {
        let name = format!("counter, {durable:?}");
        Ok(Self {
            groups: nodes.join(&name, durable).await?,
            acknowledged: 0,
        })
    }

    /// The handles, in the order of the nodes.
    pub(crate) fn groups(&self) -> &[Group<Counter>] {
        &self.groups
    }

    pub(crate) fn leader(&self) -> anyhow::Result<Group<Counter>> {
        let leader = self.groups.iter().find(|group| group.is_leader());
        leader.cloned().context("nobody leads")
    }

    pub(crate) fn follower(&self) -> anyhow::Result<Group<Counter>> {
        self.leader()?;
        let follower = self.groups.iter().find(|group| !group.is_leader());
        follower.cloned().context("everybody leads")
    }

    /// The expected value of the counter.
    pub(crate) fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    /// Records increments that were executed directly on a group handle.
    pub(crate) fn note(&mut self, acknowledged: u64) {
        self.acknowledged += acknowledged;
    }

    /// Increments sequentially through `group` for `span`, and returns the median latency.
    pub(crate) async fn sequential(
        &mut self,
        group: &Group<Counter>,
        span: Duration,
    ) -> anyhow::Result<Duration> {
        let group = group.clone();
        let execute = move || {
            let group = group.clone();
            async move {
                group.execute(1).await?;
                Ok(())
            }
        };
        let mut times = measure::sequential(span, execute).await?;
        self.acknowledged += u64::try_from(times.len())?;
        Ok(measure::median_duration(&mut times))
    }

    /// Increments concurrently through `group` for `span`, and returns the commands per second.
    pub(crate) async fn load(
        &mut self,
        group: &Group<Counter>,
        in_flight: usize,
        span: Duration,
    ) -> anyhow::Result<f64> {
        let load = measure::load(in_flight, span, |until| {
            let group = group.clone();
            async move {
                let mut done = 0;
                while Instant::now() < until {
                    group.execute(1).await?;
                    done += 1;
                }
                Ok(done)
            }
        });
        Ok(self.done(load.await?))
    }

    /// Like `load`, but with `batch` commands per call.
    pub(crate) async fn load_batches(
        &mut self,
        group: &Group<Counter>,
        in_flight: usize,
        batch: usize,
        span: Duration,
    ) -> anyhow::Result<f64> {
        let load = measure::load(in_flight, span, |until| {
            let group = group.clone();
            async move {
                let mut done = 0;
                while Instant::now() < until {
                    let outputs = group.execute_all(std::iter::repeat_n(1, batch)).await?;
                    done += u64::try_from(outputs.len())?;
                }
                Ok(done)
            }
        });
        Ok(self.done(load.await?))
    }

    fn done(&mut self, load: Load) -> f64 {
        self.acknowledged += load.done;
        load.rate()
    }

    /// Checks that each member's counter equals the number of acknowledged increments.
    pub(crate) async fn check(&self) -> anyhow::Result<()> {
        for group in &self.groups {
            let counted = group.query(()).await?;
            let acknowledged = self.acknowledged;
            ensure!(
                counted == acknowledged,
                "{counted} counted, {acknowledged} acknowledged"
            );
        }
        Ok(())
    }
}
