//! Detects another live node with this node's secret key.

use super::context::Context;
use crate::discovery::{
    proto::{
        entry::Record,
        rival::{Rival, Verdict},
    },
    status::RivalStatus,
};

pub(super) struct Rivals {
    rival: Rival,
    /// Whether an exchange with another node was completed.
    has_joined: bool,
}

impl Rivals {
    pub(super) fn new(boot: u64) -> Self {
        Self {
            rival: Rival::new(boot),
            has_joined: false,
        }
    }

    pub(super) fn on_joined(&mut self) {
        self.has_joined = true;
    }

    /// Whether to supersede `record`, an entry with our peer id, if it is newer than ours.
    ///
    /// If another live node has signed the entry, the key conflict is logged and shown in the
    /// status.
    pub(super) fn should_supersede(&mut self, cx: &Context, record: &Record) -> bool {
        let own = cx.shared.own().record().clone();
        let boot = record.body().boot;
        if boot == own.body().boot {
            return true;
        }
        if record.body().departed {
            self.end_conflict(cx);
            return true;
        }
        let versions = (record.version(), own.version());
        let verdict = self.rival.met(boot, versions, self.has_joined);
        let resolution = match verdict {
            Verdict::Older | Verdict::Outbid => return true,
            Verdict::OutbidAlive => "the other node must yield",
            Verdict::Yield => "that node started first, so this node yields",
        };
        let addr = &record.body().addr;
        let yields = verdict == Verdict::Yield;
        let text = format!(
            "another live node has this node's secret key, at {addr}: {resolution}; give each node a key of its own"
        );
        let rival = RivalStatus { text, yields };
        let named = cx.shared.status().rival.replace(rival.clone());
        if named.as_ref() != Some(&rival) {
            tracing::warn!("{}", rival.text);
        }
        !yields
    }

    pub(super) fn end_conflict(&mut self, cx: &Context) {
        self.rival.ended();
        cx.shared.status().rival = None;
    }
}
