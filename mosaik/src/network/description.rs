//! Fetches the description of a name from the nodes that declare it.

use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _, stream};
use mosaik_base::{
    error_text::{ErrorText, error_text},
    id::{GroupId, PeerId, TOPIC_PREFIX, TopicId},
    rt,
};
use mosaik_net::{
    declare::{Described, Description, Unchecked},
    discovery::Entry,
};
use tracing::{debug, warn};

use super::handle::Network;
use crate::insight::{self, Silence};

/// The most nodes that are asked at once.
const MAX_ASKED: usize = 3;
/// The least time that all nodes together have to answer.
const TIMEOUT: Duration = Duration::from_secs(5);

impl Network {
    /// A description for output, which stays plain if no answer arrives in time. Only `peer` is asked, if it is given.
    pub(crate) async fn description_for_output(
        &self,
        peer: Option<PeerId>,
        kind: Described,
        name: &str,
    ) -> Description {
        self.description(peer, kind, name, TIMEOUT)
            .await
            .unwrap_or_else(|| {
                warn!(
                    name,
                    "no description has arrived in time, so values keep their plain forms"
                );
                Description::default()
            })
    }

    /// Returns the first answer, or `None` after `limit`. The description is empty if no node gives one.
    pub(crate) async fn description(
        &self,
        peer: Option<PeerId>,
        kind: Described,
        name: &str,
        limit: Duration,
    ) -> Option<Description> {
        let entries = match peer {
            Some(peer) => self.entries(&|entry| entry.peer() == peer),
            None => self.declarers(kind, name),
        };
        let limit = limit.max(TIMEOUT);
        let first = self.first_description(entries, kind, name, limit).boxed();
        rt::timeout(limit, first).await.ok().flatten()
    }

    /// Why the declared type rejects a value, by the first node that can tell. Only `peer` is asked, if it is given.
    pub(crate) async fn rejection(
        &self,
        peer: Option<PeerId>,
        kind: Described,
        name: &str,
        value: &Unchecked,
        limit: Duration,
    ) -> Result<Option<String>, ErrorText> {
        let mut questions = Vec::new();
        for entry in self.declarers(kind, name) {
            if peer.is_none_or(|peer| peer == entry.peer()) {
                questions.push(insight::rejection_at(
                    self.insight(),
                    entry,
                    kind,
                    name,
                    value,
                ));
            }
        }
        let mut answers = stream::iter(questions).buffer_unordered(MAX_ASKED);
        let deadline = rt::now() + limit;
        let mut failure = "no live peer can do that".to_owned();
        loop {
            match rt::timeout_at(deadline, answers.next()).await {
                Ok(Some(Ok(rejection))) => return Ok(rejection),
                Ok(Some(Err(Silence::Failed(why)))) => failure = why,
                Ok(Some(Err(Silence::TimedOut))) => {}
                Ok(None) => return Err(failure.into()),
                Err(_) => return Err(error_text!("no answer came within {limit:?}")),
            }
        }
    }

    fn declarers(&self, kind: Described, name: &str) -> Vec<Entry> {
        let members = |group: &str| {
            let id = GroupId::from_name(group);
            self.entries(&|entry| entry.group(id).is_some())
        };
        match kind {
            Described::Group => members(name),
            Described::Service => self.entries(&|entry| entry.server(name).is_some()),
            Described::Topic | Described::TopicInput => {
                let id = TopicId::from_name(name);
                let mut found = members(&format!("{TOPIC_PREFIX}{name}"));
                if found.is_empty() {
                    found =
                        self.entries(&|entry| entry.produces(id).or(entry.consumes(id)).is_some());
                }
                found
            }
        }
    }

    fn entries(&self, is_wanted: &dyn Fn(&Entry) -> bool) -> Vec<Entry> {
        let catalog = self.discovery().catalog();
        let all = [self.discovery().me()].into_iter().chain(catalog.iter());
        all.filter(is_wanted).collect()
    }

    async fn first_description(
        &self,
        entries: Vec<Entry>,
        kind: Described,
        name: &str,
        limit: Duration,
    ) -> Option<Description> {
        let mut questions = Vec::new();
        for entry in entries {
            questions.push(insight::description_of(
                self.insight(),
                entry,
                kind,
                name,
                limit,
            ));
        }
        let mut answers = stream::iter(questions).buffer_unordered(MAX_ASKED);
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(description) if !description.is_empty() => return Some(description),
                Err(Silence::TimedOut) => return None,
                answer => debug!(name, why = ?answer.err(), "a node gives no description"),
            }
        }
        Some(Description::default())
    }
}
