//! The operator's side of a deletion.

use anyhow::Context as _;
use mosaik_base::{
    id::{GroupId, PeerId},
    rt, wire,
};
use mosaik_net::discovery::WATCHER;
use tokio::sync::Semaphore;

use super::{
    deleter::Deleter,
    proto::{self, Answer, DeleteError, Deletion, Holding, Poll, Request},
};
use crate::groups::{Groups, Unanswered};

/// The number of nodes that are asked at a time.
const MAX_ASKING: usize = 128;

/// A deletion that all nodes allow.
pub(crate) struct DeletionPlan {
    poll: Poll,
    pub(crate) deletion: Deletion,
}

impl DeletionPlan {
    pub(crate) async fn make(
        groups: &Groups,
        name: &str,
        without: &[PeerId],
    ) -> Result<Self, DeleteError> {
        let mut polls = Vec::new();
        for group in proto::candidates(name) {
            polls.push(poll(groups, group));
        }
        let poll = proto::choose(name, rt::join_all(polls).await, without)?;
        let deletion = poll.judge(without)?;
        Ok(Self { poll, deletion })
    }

    pub(crate) async fn carry_out(self, groups: &Groups) -> Result<Deletion, DeleteError> {
        let mut requests = Vec::new();
        for (peer, holding) in self.poll.holdings {
            if holding.has_data() || holding.has_seen {
                requests.push((peer, Request::Erase(self.poll.group.clone(), holding.logs)));
            }
        }
        let mut failures = Vec::new();
        for (peer, answer) in ask_all(groups, requests).await {
            failures.extend(answer.err().map(|error| (peer, error.to_string())));
        }
        match failures.is_empty() {
            true => Ok(self.deletion),
            false => Err(DeleteError::Unfinished(failures)),
        }
    }
}

async fn poll(groups: &Groups, group: String) -> Poll {
    let discovery = &groups.peer_table().mesh().discovery;
    let catalog = discovery.catalog();
    let id = GroupId::from_name(&group);
    let mut requests = Vec::new();
    for entry in catalog.iter().chain([discovery.me()]) {
        if !entry.has_tag(WATCHER) {
            requests.push((entry.peer(), Request::Inspect(group.clone())));
        }
    }
    let mut poll = Poll {
        group,
        ..Poll::default()
    };
    for (peer, answer) in ask_all(groups, requests).await {
        let entry = catalog.get(&peer);
        match answer {
            Ok(holding) => {
                for (member, name) in &holding.names {
                    discovery.learn_name(*member, name);
                }
                poll.holdings.insert(peer, holding);
            }
            // Such a node refuses to start beside logs, so it has none.
            Err(error) if error.downcast_ref() == Some(&Unanswered::NoGroups) => {}
            // The node is silent, but its entry shows that it runs the group.
            Err(_)
                if entry
                    .as_ref()
                    .is_some_and(|entry| entry.group(id).is_some()) =>
            {
                poll.holdings.insert(
                    peer,
                    Holding {
                        runs: true,
                        ..Holding::default()
                    },
                );
            }
            Err(error) => {
                // A client that has just stopped must not prevent a deletion.
                let is_client = entry.is_some_and(|entry| entry.groups().is_empty());
                if !is_client || !error.is::<Unanswered>() {
                    poll.needed.insert(peer);
                }
                poll.silent.insert(peer, error.to_string());
            }
        }
    }
    poll
}

async fn ask_all(
    groups: &Groups,
    requests: Vec<(PeerId, Request)>,
) -> Vec<(PeerId, anyhow::Result<Holding>)> {
    let turns = &Semaphore::new(MAX_ASKING);
    let mut asking = Vec::new();
    for (peer, request) in requests {
        asking.push(async move {
            let _turn = turns.acquire().await;
            (peer, ask(groups, peer, request).await)
        });
    }
    rt::join_all(asking).await
}

async fn ask(groups: &Groups, peer: PeerId, request: Request) -> anyhow::Result<Holding> {
    let answer: Answer = if peer == groups.peer_table().mesh().me {
        let own = groups.singletons::<Deleter>().pop();
        own.context("it has shut down")?.execute(request).await
    } else {
        let bytes = groups
            .ask_deleter(peer, wire::encode(&request)?.into())
            .await?;
        wire::decode(&bytes)?
    };
    answer.map_err(anyhow::Error::msg)
}
