//! The imports of `mosaik restore`, which can be checked beforehand and repeated afterwards.

use std::sync::Arc;

use mosaik_base::{compact::Order as _, id::PeerId};
use mosaik_groups::{
    schema::GroupSchema,
    snapshot::export_file::{Export, ExportHeader},
};

use super::{ImportError, ImportOffer, ImportRefused, ImportRoute, Importing, Mode};
use crate::groups::{Groups, admin::report::GroupReport};

impl GroupReport {
    /// The online members that two majorities confirm, the most up-to-date member first. With `or_waiting`, also
    /// the members that await a restore.
    pub(crate) fn online_members(&self, or_waiting: bool) -> Vec<PeerId> {
        let mut members: Vec<_> = self
            .agreed()
            .filter(|member| member.online || (or_waiting && member.awaits_restore()))
            .collect();
        members.order_by_key(|member| std::cmp::Reverse(member.version));
        members.iter().map(|member| member.peer).collect()
    }
}

impl Groups {
    /// Asks whether a group would accept the state with this BLAKE3 digest. Leaves the group's state as it is.
    /// Returns whether the group must convert the state, which may still fail.
    pub(crate) async fn check_restore(
        &self,
        (header, digest): (ExportHeader, [u8; 32]),
        types: Option<Arc<GroupSchema>>,
        at: PeerId,
        key: Option<&str>,
        replace: bool,
        brings_files: bool,
    ) -> Result<bool, ImportError> {
        let offer = ImportOffer {
            header,
            digest,
            mode: restore_mode(replace),
            types: None,
            brings_files,
        };
        let (_, converts) = self.offer_in(offer, types, at, key).await?;
        Ok(converts)
    }

    /// Like [`import`](Self::import). Without `replace`, a repetition fails as already restored.
    pub(crate) async fn restore(
        &self,
        export: Export,
        types: Option<Arc<GroupSchema>>,
        at: PeerId,
        key: Option<&str>,
        replace: bool,
        brings_files: bool,
    ) -> Result<Importing, ImportError> {
        let offer = ImportOffer {
            brings_files,
            ..ImportOffer::of(&export, restore_mode(replace))
        };
        let (route, _) = self.offer_in(offer, types, at, key).await?;
        Importing::start(at, route, export.state.into()).await
    }

    /// Offers a state as it is. If the group has another layout, offers the state again with its schema, and returns `true`.
    async fn offer_in(
        &self,
        offer: ImportOffer,
        types: Option<Arc<GroupSchema>>,
        at: PeerId,
        key: Option<&str>,
    ) -> Result<(ImportRoute, bool), ImportError> {
        match self.offer(offer.clone(), at, key).await {
            Err(ImportError::NoImport(ImportRefused::Layout)) if types.is_some() => {}
            answer => return answer.map(|route| (route, false)),
        }
        let route = self.offer(ImportOffer { types, ..offer }, at, key).await?;
        Ok((route, true))
    }
}

fn restore_mode(replace: bool) -> Mode {
    match replace {
        true => Mode::Replace,
        false => Mode::Restore,
    }
}
