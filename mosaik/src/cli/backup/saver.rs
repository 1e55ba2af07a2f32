//! Exports one group into the directory of a backup.

use std::path::Path;

use anyhow::{Context as _, anyhow, ensure};
use futures::future::join;
use indicatif::ProgressBar;
use mosaik_base::{
    id::{GroupId, PeerId},
    status::suggest,
};

use super::{
    access::{Access, Failure},
    manifest::{Saved, file_name},
};
use crate::{
    cli::{
        export,
        operator::{fields_at, fields_of},
        output::{note, printable},
    },
    groups::{
        Assurance, ExportError, ExportHeader, Exporting, MemberRole, ReservedExport, Unavailable,
    },
    network::Network,
    outbox::operator::FieldKinds,
};

#[derive(Clone, Copy)]
pub(super) struct Saver<'a> {
    pub(super) network: &'a Network,
    pub(super) access: &'a Access,
    pub(super) stale: Stale<'a>,
    pub(super) dir: &'a Path,
    /// A backup whose segments need not be fetched.
    pub(super) earlier: Option<&'a Path>,
    /// The groups whose segments the caller copies. Any other topic refuses its export.
    pub(super) topics: &'a [&'a str],
}

/// The groups whose states are saved even if no quorum confirms them.
#[derive(Clone, Copy)]
pub(super) enum Stale<'a> {
    All,
    Only(&'a [&'a str]),
}

impl Stale<'_> {
    pub(super) const NONE: Self = Self::Only(&[]);

    pub(super) fn allows(self, group: &str) -> bool {
        match self {
            Self::All => true,
            Self::Only(groups) => groups.contains(&group),
        }
    }
}

impl Saver<'_> {
    pub(super) async fn save(self, group: &str) -> anyhow::Result<Saved> {
        self.copy_alone(self.open(group).await?, true).await
    }

    /// Returns `None` if the group has an inbox, or an outbox to a group.
    pub(super) async fn save_unless_linked(
        self,
        group: &str,
        shows_bar: bool,
    ) -> anyhow::Result<Option<Saved>> {
        let Some(exporting) = self.open_unless(group, true).await? else {
            return Ok(None);
        };
        let member = exporting.at();
        let saved = self.copy_alone(exporting, shows_bar).await?;
        // A switch may have come just before the capture. If the member is silent now, its earlier answer stands.
        let fields = fields_at(self.network, group, member).await;
        Ok((!fields.is_ok_and(FieldKinds::is_linked)).then_some(saved))
    }

    pub(super) async fn open(self, group: &str) -> anyhow::Result<Exporting> {
        self.open_unless(group, false)
            .await?
            .with_context(|| failed(group))
    }

    /// Waits until a member can clone its state at once.
    pub(super) async fn reserve(
        self,
        group: &str,
        member: PeerId,
    ) -> Result<ReservedExport, Failure> {
        let groups = self.network.groups();
        let key = self.access.key(group);
        let reserving = groups.reserve_export(group, member, key, self.topics.contains(&group));
        reserving.await.map_err(classify)
    }

    async fn export(self, group: &str, member: PeerId) -> Result<Exporting, ExportError> {
        let groups = self.network.groups();
        let key = self.access.key(group);
        groups
            .export_state(
                group.into(),
                Some(member),
                key,
                self.topics.contains(&group),
            )
            .await
    }

    async fn open_unless(
        self,
        group: &str,
        skips_linked: bool,
    ) -> anyhow::Result<Option<Exporting>> {
        let opened = Box::pin(open(self, group, skips_linked)).await;
        opened.with_context(|| failed(group))
    }

    async fn copy_alone(self, exporting: Exporting, shows_bar: bool) -> anyhow::Result<Saved> {
        if !exporting.is_current() {
            note(format_args!(
                "warning: the state of `{}` may lack acknowledged writes",
                printable(&exporting.header().group)
            ));
        }
        let bar = if shows_bar {
            export::bar(exporting.header().length)?
        } else {
            ProgressBar::hidden()
        };
        self.copy(exporting, &bar).await
    }

    pub(super) async fn copy(
        self,
        exporting: Exporting,
        bar: &ProgressBar,
    ) -> anyhow::Result<Saved> {
        let header = exporting.header().clone();
        let is_current = exporting.is_current();
        let at = exporting.at();
        let file = self.dir.join(file_name(&header.group));
        let is_contradicted = exporting.is_contradicted();
        export::warn_if_contradicted(&exporting);
        let ask = || self.older_types(&header, at, is_current);
        // Unread exports can stall the connection, so the copy must not wait for the answer.
        let (types, digest) = join(ask(), export::copy(exporting, &file, bar)).await;
        let digest = digest?;
        let types = match types {
            Ok(types) => types,
            // On a slow link, the copy may have delayed the answer.
            Err(_) => ask().await.with_context(|| failed(&header.group))?,
        };
        let mut saved = Saved::new(&header, digest, is_current, types);
        saved.contradicted = is_contradicted;
        Ok(saved)
    }

    /// The schema of an export, if its member's program has newer types. That program needs the schema for a restore.
    ///
    /// A store always has its schema, so that a later release with more collections can restore it.
    async fn older_types(
        self,
        header: &ExportHeader,
        at: PeerId,
        is_current: bool,
    ) -> anyhow::Result<Option<String>> {
        let groups = self.network.groups();
        match groups
            .written_and_pending(GroupId::from_name(&header.group), at)
            .await
        {
            Ok((schema, is_older)) => {
                ensure!(
                    schema.fingerprints.contains(&header.layout),
                    "it has just switched to new types; run the command again"
                );
                let is_needed = is_older || schema.is_store();
                is_needed.then(|| Saved::encode_schema(&schema)).transpose()
            }
            // A stopped member describes no types.
            Err(error) if !is_current => {
                note(printable(&format!(
                    "warning: only a program with the same types can restore `{}`, whose member does not describe them: {error}",
                    header.group
                )));
                Ok(None)
            }
            Err(error) => Err(error.into()),
        }
    }
}

pub(super) fn failed(group: &str) -> String {
    format!("cannot export `{}`", printable(group))
}

/// Starts an export that holds all acknowledged writes of the group. Returns `None` if it skips a linked group.
async fn open(
    saver: Saver<'_>,
    group: &str,
    skips_linked: bool,
) -> anyhow::Result<Option<Exporting>> {
    let Saver {
        network, access, ..
    } = saver;
    let allow_stale = saver.stale.allows(group);
    let attempt = async |member| {
        // An export delays the member's commands, so a state that would be discarded is not requested.
        if skips_linked && is_linked(network, group, member).await? {
            return Ok(None);
        }
        let exporting = saver.export(group, member).await.map_err(classify)?;
        check_current(exporting.assurance(), member)?;
        Ok(Some(exporting))
    };
    match access.on_member(network, group, attempt).await {
        Err(Failure::Passing(_)) if allow_stale => {
            // A stopped member exports its state, but describes no types.
            if skips_linked
                && fields_of(network, group)
                    .await
                    .is_some_and(FieldKinds::is_linked)
            {
                return Ok(None);
            }
            let opened = open_stale(saver, group).await;
            Ok(Some(opened.map_err(Failure::Lasting)?))
        }
        opened => Ok(opened?),
    }
}

/// Has a member clone its state with all acknowledged writes.
pub(super) async fn capture_current(reserved: &mut ReservedExport) -> Result<(), Failure> {
    let assurance = reserved.capture().await.map_err(classify)?;
    check_current(assurance, reserved.at())
}

fn check_current(assurance: Assurance, member: PeerId) -> Result<(), Failure> {
    match assurance {
        Assurance::Current => Ok(()),
        Assurance::Contradicted => Err(contradicted(member)),
        Assurance::Unconfirmed => Err(Failure::Passing(anyhow!(
            "no quorum confirms that its state is current; `--allow-stale` accepts the state"
        ))),
    }
}

fn classify(error: ExportError) -> Failure {
    match error {
        ExportError::Refused(_) => Failure::Lasting(error.into()),
        _ => Failure::Passing(error.into()),
    }
}

/// Fails if the member cannot reproduce an entry, and has no copy of the state.
pub(super) async fn check_replay(
    network: &Network,
    group: &str,
    member: PeerId,
) -> Result<(), Failure> {
    let report = network.groups().report(group).await;
    let report = report.map_err(|error| Failure::Passing(error.into()))?;
    let own = report.answers().find(|answer| answer.peer == member);
    match own.and_then(|own| own.changed_by_restart()) {
        Some(_) => Err(contradicted(member)),
        None => Ok(()),
    }
}

fn contradicted(member: PeerId) -> Failure {
    Failure::Passing(anyhow!(
        "{} cannot reproduce an entry; see `mosaik status`. `--allow-stale` accepts the state, whose restore may repeat finished effects",
        member.short()
    ))
}

pub(super) async fn is_linked(
    network: &Network,
    group: &str,
    member: PeerId,
) -> Result<bool, Failure> {
    let fields = fields_at(network, group, member).await;
    fields
        .map(FieldKinds::is_linked)
        .map_err(|error| Failure::Passing(error.into()))
}

/// Starts an export from the member that has applied the most.
async fn open_stale(saver: Saver<'_>, group: &str) -> anyhow::Result<Exporting> {
    let report = saver.network.groups().report(group).await?;
    ensure!(
        report.charters().len() <= 1,
        "its members hold different charters; {} ends one",
        suggest("group end --charter ID {}", &[group])
    );
    ensure!(
        !report.answers().any(|member| member.awaits_restore()),
        Unavailable::AwaitsRestore
    );
    let members = report
        .answers()
        .filter(|member| matches!(member.role, MemberRole::Voter | MemberRole::Learner));
    let member =
        members.max_by_key(|member| (member.changed_by_restart().is_none(), member.version));
    let member = member.context("no member with a state answers")?;
    Ok(saver.export(group, member.peer).await?)
}
