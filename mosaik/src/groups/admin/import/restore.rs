//! The imports of `mosaik restore`, which can be checked beforehand and repeated afterwards.

use super::{ImportError, ImportOffer, ImportRoute, Importing, Mode};
use crate::{
    groups::{
        Groups,
        admin::{ask::Unanswered, report::GroupReport},
        snapshot::export_file::{Export, ExportHeader},
    },
    id::PeerId,
};

impl GroupReport {
    /// The online members that two majorities confirm, the most up-to-date member first.
    pub(crate) fn online_members(&self) -> Vec<PeerId> {
        let mut members: Vec<_> = self.agreed().filter(|member| member.online).collect();
        members.sort_by_key(|member| std::cmp::Reverse(member.version));
        members.iter().map(|member| member.peer).collect()
    }
}

impl Groups {
    /// Asks whether a group would accept the state with this BLAKE3 digest. Leaves the group's state as it is.
    pub(crate) async fn check_restore(
        &self,
        (header, digest): (ExportHeader, [u8; 32]),
        at: PeerId,
        key: Option<&str>,
        replace: bool,
    ) -> Result<(), ImportError> {
        let offer = ImportOffer {
            header,
            digest,
            mode: mode(replace),
        };
        self.offer_restore(offer, at, key).await.map(drop)
    }

    /// Like [`import`](Self::import). Without `replace`, a repetition fails as already restored.
    pub(crate) async fn restore(
        &self,
        export: Export,
        at: PeerId,
        key: Option<&str>,
        replace: bool,
    ) -> Result<Importing, ImportError> {
        let offer = ImportOffer::of(&export, mode(replace));
        let route = self.offer_restore(offer, at, key).await?;
        Importing::start(at, route, export.state.into()).await
    }

    async fn offer_restore(
        &self,
        offer: ImportOffer,
        at: PeerId,
        key: Option<&str>,
    ) -> Result<ImportRoute, ImportError> {
        match self.offer(offer.clone(), at, key).await {
            // An older member ends the stream at an offer that it cannot decode.
            Err(ImportError::Unanswered(Unanswered::NoPart)) if offer.mode == Mode::Restore => {
                let mode = Mode::Refuse;
                self.offer(ImportOffer { mode, ..offer }, at, key).await
            }
            offered => offered,
        }
    }
}

fn mode(replace: bool) -> Mode {
    if replace {
        Mode::Replace
    } else {
        Mode::Restore
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire;

    #[test]
    fn modes_of_older_versions_encode_like_bool() {
        assert_eq!(wire::encode(&Mode::Refuse), wire::encode(&false));
        assert_eq!(wire::encode(&Mode::Replace), wire::encode(&true));
    }
}
