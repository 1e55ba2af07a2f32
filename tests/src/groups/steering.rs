//! Moves the leadership and changes the voters during the faults, while all hosts read what was just written.

use std::{cell::Cell, sync::atomic::Ordering, time::Duration};

use futures::future::join_all;
use mosaik::{Network, sim::Host};

use super::{CLIENTS, Handle, Run};

/// The longest pause of the operator between two orders.
const ORDER_PAUSE: Duration = Duration::from_secs(1);
/// The number of concurrent readers on each host.
const READERS: u64 = 2;
/// The longest pause of a reader. A deposed leader could serve stale reads only for a short time.
const READ_PAUSE: Duration = Duration::from_millis(60);

impl Run {
    /// Transfers the leadership and drains writers until the faults are over, and each has succeeded at least once.
    pub(super) async fn keep_steering(&self, hosts: &[Host], is_over: &Cell<bool>) {
        let writers = &hosts[..self.plan.writers];
        let transfers = self.repeat(is_over, async || self.transfer(writers).await);
        let drains = self.repeat(is_over, async || self.drain(self.any_of(writers)).await);
        let readers = (0..).zip(hosts).flat_map(|(number, host)| {
            (1..=READERS).map(move |reader| self.keep_reading(host, number + reader * CLIENTS))
        });
        tokio::select! {
            biased;
            _ = async { tokio::join!(transfers, drains) } => {}
            _ = join_all(readers) => unreachable!("the readers loop forever"),
        }
    }

    async fn repeat(&self, is_over: &Cell<bool>, order: impl AsyncFn() -> bool) {
        let mut has_succeeded = false;
        while !is_over.get() || !has_succeeded {
            self.world
                .sleep(self.world.random_duration(ORDER_PAUSE))
                .await;
            has_succeeded |= order().await;
        }
    }

    /// Asks a writer that considers itself the leader to hand over. Returns whether another writer has taken over.
    async fn transfer(&self, writers: &[Host]) -> bool {
        let to = self.any_of(writers).peer();
        let leader = writers.iter().find_map(|host| match self.handle(host)? {
            Handle::Member(group) if group.is_leader() && host.peer() != to => Some((host, group)),
            _ => None,
        });
        let Some((host, group)) = leader else {
            return false;
        };
        let moved = host.run(async move { group.transfer_leadership(to).await });
        matches!(moved.await, Ok(Ok(())))
    }

    /// Takes a voter out of the membership, and lets it join again. Returns whether it has left.
    async fn drain(&self, host: &Host) -> bool {
        let Some((network, Handle::Member(group))) = self.network(host).zip(self.handle(host))
        else {
            return false;
        };
        let members = group.members();
        if !(members.iter()).any(|member| member.voter && member.peer == host.peer()) {
            return false;
        }
        let world = self.world.clone();
        let drained = host.run(async move {
            let has_left = Box::pin(network.drain()).await.is_ok();
            world.sleep(world.random_duration(ORDER_PAUSE)).await;
            while Box::pin(network.undrain()).await.is_err() {
                world.sleep(ORDER_PAUSE).await;
            }
            has_left
        });
        // A process that crashes meanwhile joins again when it restarts.
        drained.await.unwrap_or(false)
    }

    async fn keep_reading(&self, host: &Host, client: u64) {
        loop {
            self.world
                .sleep(self.world.random_duration(READ_PAUSE))
                .await;
            let Some(handle) = self.handle(host) else {
                continue;
            };
            let run = self.clone();
            let key = self.last_changed.load(Ordering::Relaxed);
            // The history has the outcome.
            drop(
                host.run(async move { run.get(&handle, client, key).await })
                    .await,
            );
        }
    }

    fn any_of<'h>(&self, hosts: &'h [Host]) -> &'h Host {
        &hosts[self.world.random(0..hosts.len() as u64) as usize]
    }

    /// The handle of the host's process, if one runs.
    fn handle(&self, host: &Host) -> Option<Handle> {
        if !host.is_up() {
            return None;
        }
        self.handles.lock().unwrap().get(host.name()).cloned()
    }

    fn network(&self, host: &Host) -> Option<Network> {
        self.networks.lock().unwrap().get(host.name()).cloned()
    }
}
