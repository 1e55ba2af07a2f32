//! Lists the pending timers of a group for an operator.
//!
//! The member sends one encoded [`TimerList`] in chunks.

use std::time::Duration;

use bytes::Bytes;
use mosaik_base::{rt, wire};
use mosaik_groups::{
    member::local_member::LocalMember, proto::timers::Timers, snapshot::format::CHUNK,
};
use mosaik_net::transport::LinkError;
use serde::{Deserialize, Serialize};

use super::{
    incoming::Incoming,
    message::Rejection,
    request::{ListTimers, Opens},
};

/// The pending timers of one replica.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct TimerList {
    /// The name and the key type of each timer method.
    pub(crate) methods: Vec<(String, String)>,
    timers: Timers,
}

impl Opens for ListTimers {
    type Upload = ();
    type Download = Bytes;

    /// The member encodes all timers before it responds.
    const TIME_LIMIT: Duration = Duration::from_secs(30);
}

/// Sends this member's timers.
pub(super) async fn send(member: &LocalMember, incoming: Incoming<'_>) -> Result<(), LinkError> {
    let log = &incoming.conn.operator.log;
    log.transfer(member.shared().name(), "list the timers");
    let replica = member.serving().borrow().clone();
    let copy = move || {
        replica
            .filter(|replica| !replica.is_withheld())?
            .copy_timers()
    };
    let Some(timers) = rt::compute(copy).await else {
        return incoming.reject(Rejection::Busy).await;
    };
    let selection = member.shared().program().schemas().get();
    let methods = selection.timers.written.iter();
    let methods = methods
        .map(|method| (method.name.clone(), method.key.clone()))
        .collect();
    let encode = move || wire::encode(&TimerList { methods, timers });
    let encoded = Bytes::from(rt::compute(encode).await?);
    let mut transfer = incoming.open::<ListTimers>(()).await?;
    for chunk in encoded.chunks(CHUNK) {
        transfer.send(&encoded.slice_ref(chunk)).await?;
    }
    transfer.finish().await
}

#[cfg(feature = "cli")]
mod operator {
    use std::time::Duration;

    use anyhow::ensure;
    use mosaik_base::{
        compact::Order as _,
        id::{GroupId, PeerId},
        rt, wire,
    };
    use mosaik_groups::machine::timers::key_text;

    use super::{ListTimers, TimerList};
    use crate::groups::{
        Groups,
        admin::{ask::Unanswered, client::AskError},
    };

    /// The largest encoded list, in bytes.
    const MAX_LIST: usize = 1 << 30;
    /// How long a busy member is asked again.
    const BUSY_TIMEOUT: Duration = Duration::from_secs(30);
    /// The pause before it is asked again.
    const RETRY: Duration = Duration::from_millis(250);

    impl Groups {
        /// Asks the member on `peer` for its pending timers.
        pub(crate) async fn timers_at(
            &self,
            group: GroupId,
            peer: PeerId,
            key: Option<&str>,
        ) -> anyhow::Result<TimerList> {
            let member = self.member_at(group, peer, key);
            let began = rt::now();
            let ((), mut transfer) = loop {
                match member.open(ListTimers).await {
                    Err(AskError::Busy) => {}
                    opened => break opened?,
                }
                ensure!(
                    began.elapsed() < BUSY_TIMEOUT,
                    "it is busy, or its state is being rebuilt; try again"
                );
                rt::sleep(RETRY).await;
            };
            let mut encoded = Vec::new();
            while let Some(chunk) = transfer.recv().await.map_err(Unanswered::link)? {
                encoded.extend_from_slice(&chunk);
                ensure!(encoded.len() <= MAX_LIST, "its timers take more than 1 GiB");
            }
            Ok(wire::decode(&encoded)?)
        }
    }

    impl TimerList {
        /// The due time, the method and the key as JSON of each timer, in the order of firing.
        pub(crate) fn rows(&self) -> Vec<(u64, &str, Option<String>)> {
            let mut rows = Vec::new();
            for (method, key_type) in &self.methods {
                let timers = self.timers.of(method);
                rows.extend(timers.map(|(due, key)| (*due, &**method, key_text(key_type, key))));
            }
            rows.order_by_key(|&(due, method, _)| (due, method));
            rows
        }
    }
}
