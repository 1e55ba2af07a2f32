//! Saves and restores the segments of a durable topic, which lie in a folder beside its export.

use std::{io, path::Path};

use anyhow::{Context as _, ensure};
use futures::future::join_all;
use mosaik_base::{
    id::PeerId,
    rt::{self, fs},
};

use super::{
    access::Access,
    links::warn,
    manifest::{Saved, Segments},
    saver::Saver,
    verify,
};
use crate::{
    cli::{
        export,
        output::{note, printable},
    },
    network::Network,
    outbox::operator::Operator,
    topics::backup::{Courier, Folder, Segment, SegmentId},
};

/// Copies the segments that a saved state lists. The topic was pinned before its export, unless it was blank or offline.
pub(super) async fn save(
    saver: Saver<'_>,
    mut courier: Courier,
    saved: &mut Saved,
) -> anyhow::Result<()> {
    let segments = listed(saver.dir, saved).await?;
    let folder = saved.folder(saver.dir);
    let total = Segments::of(&segments);
    let mut fetched = 0;
    let bar = export::bar(total.bytes)?;
    let cannot_write = || format!("cannot write to {}", folder.0.display());
    fs::create_dir_all(&folder.0).with_context(cannot_write)?;
    for Segment { id, bytes, .. } in segments {
        let own = folder.clone();
        let earlier = saver.earlier.map(|dir| saved.folder(dir));
        if !rt::blocking(move || reuse(&own, earlier, id))
            .await
            .with_context(cannot_write)?
        {
            let own = folder.clone();
            let file = courier.fetch(id).await?;
            rt::blocking(move || own.store(id, &file, None))
                .await
                .with_context(cannot_write)?;
            fetched += 1;
        }
        bar.inc(bytes);
    }
    drop(bar);
    note(format_args!(
        "`{}`: {fetched} segment(s) fetched, {} reused",
        printable(&saved.group),
        total.count - fetched
    ));
    saved.segments = Some(total);
    Ok(())
}

/// Returns whether `folder` has the segment now.
fn reuse(folder: &Folder, earlier: Option<Folder>, id: SegmentId) -> io::Result<bool> {
    // A backup saves its linked groups again if a further group appears.
    if fs::exists(&folder.path(id))? {
        return Ok(true);
    }
    let Some(earlier) = earlier else {
        return Ok(false);
    };
    let twin = earlier.path(id);
    match earlier.load(id) {
        Ok(file) => return folder.store(id, &file, Some(&twin)).map(|()| true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => warn(&format!("cannot reuse {}: {error}", twin.display())),
    }
    Ok(false)
}

async fn listed(dir: &Path, saved: &Saved) -> anyhow::Result<Vec<Segment>> {
    let dir = dir.to_owned();
    let saved = saved.clone();
    rt::blocking(move || verify::segments(&dir, &saved)).await
}

/// The segments that a restore has brought to the members. They stay pinned until this value is dropped.
pub(super) struct Delivery<'a> {
    network: &'a Network,
    operator: &'a Operator,
    group: &'a str,
    courier: Courier,
    segments: Vec<Segment>,
}

impl<'a> Delivery<'a> {
    pub(super) async fn bring(
        network: &'a Network,
        operator: &'a Operator,
        access: &Access,
        dir: &Path,
        saved: &'a Saved,
    ) -> anyhow::Result<Self> {
        let group = &*saved.group;
        let folder = saved.folder(dir);
        let segments = listed(dir, saved).await?;
        let total = Segments::of(&segments);
        note(format_args!(
            "bringing {} segment(s) to the members of `{}`",
            total.count,
            printable(group)
        ));
        let bar = export::bar(0)?;
        let mut delivery = Self {
            network,
            operator,
            group,
            courier: access.courier(network, group),
            segments,
        };
        let bring = async |delivery: &Self, peer| {
            bar.inc_length(total.bytes);
            delivery
                .courier
                .bring(peer, &folder, &delivery.segments, |bytes| bar.inc(bytes))
                .await
        };
        delivery.on_members(bring).await?;
        Ok(delivery)
    }

    /// Counts again just before the import, since the members may have changed during a long transfer.
    pub(super) async fn confirm(&mut self) -> anyhow::Result<()> {
        self.on_members(async |delivery: &Self, peer| {
            delivery.courier.confirm(peer, &delivery.segments).await
        })
        .await
    }

    /// Pins the files, and runs `work` on all members. Fails unless a majority of the voters succeeds.
    async fn on_members(
        &mut self,
        work: impl AsyncFn(&Self, PeerId) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let report = self.network.groups().report(self.group).await?;
        let view = report.best().context("no member answers")?;
        // A topic that awaits a restore is blank, and answers no reader.
        if !view.awaits_restore() {
            self.courier.pin(&self.operator.renewals).await?;
        }
        let results = join_all(view.members.iter().map(|member| work(self, member.peer))).await;
        let mut voters = 0;
        let mut served = 0;
        for (member, result) in view.members.iter().zip(results) {
            voters += usize::from(member.voter);
            match result {
                Ok(()) => served += usize::from(member.voter),
                Err(why) => warn(&format!(
                    "member {} lacks segments of `{}`: {why:#}",
                    member.peer.short(),
                    self.group
                )),
            }
        }
        ensure!(
            served > voters / 2,
            "only {served} of {voters} voters have all its segments"
        );
        Ok(())
    }
}
