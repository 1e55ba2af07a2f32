//! The contents and the changes of a collection.
//!
//! Each client has a watch of its own, because a member keeps nothing for a watcher, and wakes only those that a
//! change concerns. The gateway asks for the next page once the client has taken the last one, so it holds one page
//! for each client.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use mosaik::dynamic::{Store, Watch, WatchOptions, Watched};

use super::frames::{Frames, frame, id_frame};
use crate::{
    gateway::Gateway,
    memory::{self, MAX_BUFFERS},
    problem::{Code, Problem},
    request::limited,
};

/// `field` is `None` for the only collection.
pub(crate) async fn frames(
    gateway: &Arc<Gateway>,
    store: &str,
    field: Option<&str>,
    options: WatchOptions,
) -> Result<Frames, Problem> {
    let client = Client::open(gateway, store, field, options).await?;
    let frames = stream::unfold(client, |mut client| async move {
        Some((client.next().await, client))
    });
    Ok(frames.boxed())
}

struct Client {
    gateway: Arc<Gateway>,
    store: String,
    field: Option<String>,
    /// Its `after` is the id of the last frame in `frames`.
    options: WatchOptions,
    handle: Arc<Store>,
    watch: Watch,
    frames: VecDeque<Bytes>,
}

impl Client {
    async fn open(
        gateway: &Arc<Gateway>,
        store: &str,
        field: Option<&str>,
        options: WatchOptions,
    ) -> Result<Self, Problem> {
        let handle = gateway.handles.store(store).await?;
        Ok(Self {
            watch: handle.watch_with(field, options.clone()).await?,
            gateway: gateway.clone(),
            store: store.into(),
            field: field.map(Into::into),
            options,
            handle,
            frames: VecDeque::new(),
        })
    }

    async fn next(&mut self) -> Result<Bytes, Problem> {
        loop {
            if let Some(frame) = self.frames.pop_front() {
                return Ok(frame);
            }
            let lines = self.watch.page().await?;
            if self.handle.is_current() {
                self.add(lines)?;
            } else {
                // The handle may show values in outdated forms, so a new one reads the page again.
                let field = self.field.as_deref();
                *self = Self::open(&self.gateway, &self.store, field, self.options.clone()).await?;
            }
        }
    }

    fn add(&mut self, lines: Vec<Watched>) -> Result<(), Problem> {
        // The pages of slow clients must not crowd out the calls.
        if !lines.is_empty() && memory::used() > MAX_BUFFERS / 4 * 3 {
            let why = "the gateway's buffers have no room for the changes of the collection";
            return Err(Code::Busy.because(why));
        }
        let cursor = self.watch.cursor();
        if lines.is_empty() && self.options.after.as_ref().is_some_and(|id| *id != cursor) {
            // Without a recent id, a client of a quiet key would get a reset when it reconnects.
            self.frames.push_back(id_frame(&cursor));
            self.options.after = Some(cursor);
        }
        for line in lines {
            let id = Some(line.cursor.as_str());
            self.frames.push_back(match line {
                Watched { is_reset: true, .. } => frame("reset", id, "{}"),
                Watched {
                    is_listed: true, ..
                } => frame("listed", id, "{}"),
                _ => frame("", id, &limited(&line.change)?),
            });
            self.options.after = Some(line.cursor);
        }
        Ok(())
    }
}
