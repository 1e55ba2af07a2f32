//! How the operators of topics, outboxes and keyed groups reach a group, and how long they try.

use std::{sync::Arc, time::Duration};

use crate::{
    groups::{Groups, Options},
    rt::{self, Instant},
};

type KeyOf = dyn Fn(&str) -> Option<String> + Send + Sync;

/// The settings of an operator that calls groups by their names.
#[derive(Clone)]
pub(crate) struct Reach {
    pub(crate) groups: Groups,
    pub(crate) key_of: Arc<KeyOf>,
    pub(crate) timeout: Duration,
}

impl Reach {
    pub(crate) fn new(groups: &Groups) -> Self {
        Self {
            groups: groups.clone(),
            key_of: Arc::new(|_| None),
            timeout: Options::default().command_timeout,
        }
    }

    pub(crate) fn options(&self, name: &str) -> Options {
        Options {
            key: (self.key_of)(name),
            command_timeout: self.timeout,
            ..Options::default()
        }
    }
}

/// The time for the attempts of one operation. No attempt is cancelled, because it may be about to take effect.
pub(crate) struct Patience {
    began: Instant,
    timeout: Duration,
}

impl Patience {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self {
            began: rt::now(),
            timeout,
        }
    }

    /// Pauses before the next attempt. If the time is over, fails with the last attempt's `error`.
    pub(crate) async fn wait_or<E>(&self, pause: Duration, error: E) -> Result<(), E> {
        if self.began.elapsed() >= self.timeout {
            return Err(error);
        }
        rt::sleep(pause).await;
        Ok(())
    }
}
