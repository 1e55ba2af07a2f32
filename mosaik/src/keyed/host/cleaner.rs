//! Bounds the traces of deleted keys: their exports on this host, and their notes in the directory.

use std::{io, time::Duration};

use mosaik_base::{
    compact::Order as _,
    rt::{self, fs},
};
use tracing::{debug, info, warn};

use super::shared::Host;
use crate::keyed::proto::{directory::Directory, retention::count_expired};

/// The longest pause between two rounds.
const INTERVAL: Duration = Duration::from_secs(60);

pub(super) async fn run(host: &Host) {
    loop {
        // A new export may exceed the budget, and time alone makes an export too old.
        let _ = rt::timeout(INTERVAL, host.exported.notified()).await;
        if let Err(error) = remove_exports(host).await {
            warn!(%error, "the expired exports of deleted keys cannot be removed");
        }
        if host.directory.is_leader() {
            trim_notes(host).await;
        }
    }
}

async fn remove_exports(host: &Host) -> io::Result<()> {
    let reach = &host.access.reach;
    let mut exports = reach.groups.expiring_exports(host.directory.id()).await?;
    exports.order_by_key(|export| export.written);
    let saved = Vec::from_iter(exports.iter().map(|export| (export.written, export.bytes)));
    let age = u64::try_from(reach.options.retain_exports.as_millis()).unwrap_or(u64::MAX);
    let written_before = rt::unix_millis().saturating_sub(age);
    let count = count_expired(&saved, written_before, reach.options.retain_exports_bytes);
    for export in exports.into_iter().take(count) {
        // Only an order to delete the key has made this export. If a crash brings the file back, the next round removes it.
        let path = export.path.clone();
        rt::blocking(move || fs::remove(&path)).await?;
        info!(path = %export.path.display(), "the export of a deleted key has expired");
    }
    Ok(())
}

async fn trim_notes(host: &Host) {
    for change in host.directory.look(Directory::trimming) {
        if let Err(error) = host.access.change(change).await {
            debug!(%error, "the notes of the directory are trimmed in the next round");
            return;
        }
    }
}
