//! How the operators of topics, outboxes and keyed groups reach a group, and how long they try.
//!
//! Each operator connects through a [`Reach`]. A call through the group waits for that `command_timeout` by itself. Any other
//! operation repeats with [`Patience`] for the same time, and fails with the error of its last attempt.

use std::{sync::Arc, time::Duration};

use mosaik_base::{
    id::{GroupId, PeerId},
    rt::{self, Instant},
};
use mosaik_net::discovery::Catalog;

use crate::groups::{
    GroupBuilder, Groups, Options,
    layer::{AskError, Line},
};

type KeyOf = dyn Fn(&str) -> Option<String> + Send + Sync;

/// The settings of an operator that calls groups by their names.
#[derive(Clone)]
pub(crate) struct Settings {
    pub(crate) groups: Groups,
    pub(crate) key_of: Arc<KeyOf>,
    pub(crate) timeout: Duration,
}

impl Settings {
    pub(crate) fn new(groups: &Groups) -> Self {
        Self {
            groups: groups.clone(),
            key_of: Arc::new(|_| None),
            timeout: Options::default().command_timeout,
        }
    }

    pub(crate) fn reach(&self, name: &str) -> Reach {
        Reach::new(&self.groups, (self.key_of)(name), self.timeout)
    }
}

/// A node, with its key, tickets and timeout for one group.
#[derive(Clone)]
pub(crate) struct Reach {
    pub(crate) groups: Groups,
    pub(crate) options: Options,
}

impl Reach {
    pub(crate) fn new(groups: &Groups, key: Option<String>, command_timeout: Duration) -> Self {
        let mut options = Options::default();
        options.key = key;
        options.command_timeout = command_timeout;
        Self {
            groups: groups.clone(),
            options,
        }
    }

    pub(crate) fn of<M>(builder: &GroupBuilder<M>) -> Self {
        Self {
            groups: builder.groups.clone(),
            options: builder.options.clone(),
        }
    }

    pub(crate) fn catalog(&self) -> Catalog {
        self.groups.peer_table().catalog()
    }

    /// Connects to one member, for requests beside the log.
    pub(crate) async fn line(&self, group: GroupId, peer: PeerId) -> Result<Line, AskError> {
        Box::pin(self.groups.line(group, peer, &self.options)).await
    }

    /// Starts the time of one operation.
    pub(crate) fn patience(&self) -> Patience {
        Patience::new(self.options.command_timeout)
    }
}

/// The time for the attempts of one operation. No attempt is cancelled, because it may be about to take effect.
pub(crate) struct Patience {
    began: Instant,
    timeout: Duration,
}

impl Patience {
    /// Starts the time now.
    pub(crate) fn new(timeout: Duration) -> Self {
        Self {
            began: rt::now(),
            timeout,
        }
    }

    /// For callers that have work to do between a failed attempt and the pause. Others use [`Self::wait_or`].
    pub(crate) fn is_over(&self) -> bool {
        self.began.elapsed() >= self.timeout
    }

    /// Pauses before the next attempt. If the time is over, fails with the last attempt's `error`.
    pub(crate) async fn wait_or<E>(&self, pause: Duration, error: E) -> Result<(), E> {
        if self.is_over() {
            return Err(error);
        }
        rt::sleep(pause).await;
        Ok(())
    }
}
