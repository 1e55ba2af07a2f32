//! Finds the key and an online member of each group.

use std::time::Duration;

use anyhow::anyhow;
use mosaik_base::{
    id::{PeerId, keyed::directory_name},
    rt,
    status::suggest,
};

use super::args::Target;
use crate::{
    cli::{
        keyed::Family,
        keys::Keys,
        output::{note, printable},
        waiting,
    },
    groups::Unavailable,
    network::Network,
    operator::Patience,
    topics::backup::Courier,
};

/// The pause between two attempts on a group.
pub(super) const RETRY: Duration = Duration::from_millis(250);

/// The keys of the groups, and the time to wait for each group.
#[derive(Clone)]
pub(super) struct Access {
    pub(super) keys: Keys,
    timeout: Duration,
    /// How long a survey waits for each node's status.
    pub(super) answer_time: Duration,
    /// Whether a member that awaits a restore counts as online.
    is_for_import: bool,
}

/// Why an attempt on a member failed.
pub(super) enum Failure {
    /// Another member or a later attempt may succeed.
    Passing(anyhow::Error),
    Lasting(anyhow::Error),
}

impl From<Failure> for anyhow::Error {
    fn from(failure: Failure) -> Self {
        let (Failure::Passing(error) | Failure::Lasting(error)) = failure;
        // A member may have written a part of the text.
        anyhow!("{}", printable(&format!("{error:#}")))
    }
}

impl Access {
    pub(super) fn new(target: &Target) -> anyhow::Result<Self> {
        Ok(Self {
            keys: target.keys.read()?,
            timeout: target.timeout(),
            answer_time: target.answer_time(),
            is_for_import: false,
        })
    }

    pub(super) fn for_import(&self) -> Self {
        Self {
            is_for_import: true,
            ..self.clone()
        }
    }

    pub(super) fn without_wait(&self) -> Self {
        Self {
            timeout: Duration::ZERO,
            ..self.clone()
        }
    }

    pub(super) fn key(&self, group: &str) -> Option<&str> {
        self.keys.of(group)
    }

    pub(super) fn courier(&self, network: &Network, group: &str) -> Courier {
        Courier::new(network.groups(), group, self.key(group), self.timeout)
    }

    pub(super) fn family<'a>(&self, network: &'a Network, name: &'a str) -> Family<'a> {
        Family::new(
            network,
            name,
            self.key(&directory_name(name)),
            Some(self.timeout),
        )
    }

    /// Runs `attempt` on the online members of a group in turn, until one succeeds or the time is over.
    pub(super) async fn on_member<T>(
        &self,
        network: &Network,
        group: &str,
        attempt: impl AsyncFn(PeerId) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let patience = Patience::new(self.timeout);
        let mut has_waited = false;
        loop {
            let why = match self.round(network, group, &attempt).await {
                Err(Failure::Passing(why)) if !patience.is_over() => why,
                result => return result,
            };
            // A stopped member still exports its state, so `--allow-stale` may continue after this failure.
            waiting::check_members(network, group)
                .await
                .map_err(Failure::Passing)?;
            if !std::mem::replace(&mut has_waited, true) {
                let text = format!("waiting for `{group}`: {why:#}");
                note(printable(&text));
            }
            rt::sleep(RETRY).await;
        }
    }

    /// Like `on_member`, without a wait.
    pub(super) async fn round<T>(
        &self,
        network: &Network,
        group: &str,
        attempt: &impl AsyncFn(PeerId) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let report = network.groups().report(group).await;
        let report = report.map_err(|error| Failure::Passing(error.into()))?;
        if self.is_for_import {
            waiting::check_report(&report).map_err(Failure::Lasting)?;
        }
        if report.charters().len() > 1 {
            let end = suggest("group end --charter ID {}", &[group]);
            let why = anyhow!("its members hold different charters; {end} ends one");
            return Err(Failure::Passing(why));
        }
        let show = suggest("group show {}", &[group]);
        let mut why = anyhow!("it is not online; {show} says why");
        if !self.is_for_import && report.answers().any(|member| member.awaits_restore()) {
            why = anyhow!("{}", Unavailable::AwaitsRestore);
        }
        for member in report.online_members(self.is_for_import) {
            match attempt(member).await {
                Err(Failure::Passing(error)) => why = error,
                result => return result,
            }
        }
        Err(Failure::Passing(why))
    }
}
