//! The manifest, which lists the files of a backup with their digests.
//!
//! The checksum covers the values and not the text. So a manifest survives other line ends, a byte-order
//! mark or a formatter, but no edit. The checksum detects accidents, and is no signature.

#[cfg(any(test, fuzzing))]
#[path = "../../../harnesses/manifest.rs"]
mod fuzz;

use std::{collections::BTreeSet, fs, io, path::Path, sync::Arc};

use anyhow::{Context as _, anyhow, bail, ensure};
use data_encoding::{BASE64, HEXLOWER};
use indicatif::HumanBytes;
use mosaik_base::{compact::VecMap, id::keyed, wire};
use serde::{Deserialize, Serialize};

use super::links::Links;
use crate::{
    cli::{
        keys::without_bom,
        output::{note, print, printable},
    },
    groups::{ExportHeader, GroupSchema},
    topics::backup::{Folder, Segment},
};

pub(super) const MANIFEST: &str = "manifest.json";
/// The extension that a topic's folder adds to the name of its export.
pub(super) const SEGMENTS: &str = "segments";
/// An empty file with this addition to the name of an export marks a plain group.
pub(super) const PLAIN: &str = ".plain";
/// The format that this version writes and reads.
const FORMAT: u32 = 1;
/// The characters of a group's name that its file name keeps.
const MAX_STEM: usize = 48;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Manifest {
    format: u32,
    network: String,
    /// When the backup began, in milliseconds since 1970.
    began_ms: u64,
    pub(super) groups: Vec<Saved>,
    #[serde(default, skip_serializing_if = "Gaps::is_empty")]
    pub(super) gaps: Gaps,
    #[serde(default, skip_serializing_if = "Links::is_empty")]
    pub(super) links: Links,
    /// The BLAKE3 digest of the compact JSON of this manifest with an empty checksum.
    checksum: String,
}

/// One group of a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Saved {
    pub(super) group: String,
    pub(super) file: String,
    charter: String,
    version: u64,
    /// The size of the state.
    pub(super) bytes: u64,
    /// The digest that the file carries in its header.
    digest: String,
    /// Whether a quorum has confirmed that the state holds all writes from before the backup.
    pub(super) current: bool,
    /// Whether the member knew its state to be wrong.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) contradicted: bool,
    /// Set on a plain group that is named like a key or a directory. A backup stores it as a [`PLAIN`] file, outside the manifest.
    #[serde(skip)]
    pub(super) plain: bool,
    /// The encoded schema of the state in Base64, if the group is a store, or had yet to switch to its program's types.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) types: Option<String>,
    /// Present for a durable topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) segments: Option<Segments>,
}

/// The totals of a topic's files. The export lists each file with its hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Segments {
    pub(super) count: usize,
    /// The size as retention counts it.
    pub(super) bytes: u64,
}

impl Segments {
    pub(super) fn of(segments: &[Segment]) -> Self {
        Self {
            count: segments.len(),
            bytes: segments
                .iter()
                .map(|segment| segment.bytes)
                .fold(0, u64::saturating_add),
        }
    }
}

/// The known reasons why a backup without names may lack groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Gaps {
    /// The groups that `--skip` has left out.
    pub(super) skipped: BTreeSet<String>,
    /// The nodes that could not list all groups that they know, each with the reason.
    pub(super) unchecked: VecMap<String, String>,
    /// The keyed groups that `--allow-stale` has saved without the list of their directory.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) unlisted: BTreeSet<String>,
}

impl Gaps {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn warn(&self) {
        for group in &self.skipped {
            let text = format!("warning: the backup lacks `{group}`, which was skipped");
            note(printable(&text));
        }
        for group in &self.unlisted {
            let text = format!(
                "warning: the backup has only those keys of `{group}` that had a running host"
            );
            note(printable(&text));
        }
        for (node, why) in &self.unchecked {
            let text = format!(
                "warning: the backup may lack stopped groups that only node {node} knew: {why}"
            );
            note(printable(&text));
        }
    }
}

impl Manifest {
    pub(super) fn new(
        network: &str,
        began_ms: u64,
        groups: Vec<Saved>,
        gaps: Gaps,
        links: Links,
    ) -> anyhow::Result<Self> {
        let manifest = Self {
            format: FORMAT,
            network: network.into(),
            began_ms,
            groups,
            gaps,
            links,
            checksum: String::new(),
        };
        manifest.sealed()
    }

    fn sealed(mut self) -> anyhow::Result<Self> {
        self.checksum.clear();
        self.checksum = blake3::hash(&serde_json::to_vec(&self)?).to_string();
        Ok(self)
    }

    pub(super) fn read(dir: &Path) -> anyhow::Result<Self> {
        let path = dir.join(MANIFEST);
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound && dir.is_dir() => {
                bail!(
                    "{} holds no complete backup: {MANIFEST} is missing",
                    dir.display()
                )
            }
            read => read.with_context(|| format!("cannot read {}", path.display()))?,
        };
        let mut manifest = Self::parse(without_bom(&bytes)).map_err(|why| {
            let why = why.to_string();
            anyhow!("{} cannot be used: {}", path.display(), printable(&why))
        })?;
        for saved in &mut manifest.groups {
            saved.plain = fs::exists(dir.join(saved.file.clone() + PLAIN))?;
        }
        Ok(manifest)
    }

    fn parse(bytes: &[u8]) -> anyhow::Result<Self> {
        /// The field that all formats have.
        #[derive(Deserialize)]
        struct Format {
            format: u32,
        }
        let Format { format } = serde_json::from_slice(bytes)?;
        ensure!(
            format == FORMAT,
            "it has format {format}, and this version knows {FORMAT}"
        );
        let manifest: Self = serde_json::from_slice(bytes)?;
        ensure!(
            manifest.clone().sealed()? == manifest,
            "it was edited or damaged, as its checksum does not match"
        );
        for saved in &manifest.groups {
            ensure!(
                saved.file == file_name(&saved.group),
                "`{}` is not the file of `{}`",
                saved.file,
                saved.group
            );
        }
        Ok(manifest)
    }

    /// Prints the manifest as JSON, or one line for each group.
    pub(super) fn print(&self, json: bool) -> anyhow::Result<()> {
        match json {
            true => print([serde_json::to_string(self)?]),
            false => print(self.groups.iter().map(Saved::line)),
        }
    }
}

impl Saved {
    pub(super) fn new(
        header: &ExportHeader,
        digest: [u8; 32],
        current: bool,
        types: Option<String>,
    ) -> Self {
        Self {
            group: header.group.clone(),
            file: file_name(&header.group),
            charter: HEXLOWER.encode(&header.charter),
            version: header.version,
            bytes: header.length,
            digest: HEXLOWER.encode(&digest),
            current,
            types,
            contradicted: false,
            plain: false,
            segments: None,
        }
    }

    /// The family and the key. The caller checks that the family exists.
    pub(super) fn as_key(&self) -> Option<(&str, &str)> {
        if self.plain {
            // A plain group may have a name that only looks like a key's.
            return None;
        }
        keyed::split(&self.group)
    }

    /// The family of a directory.
    pub(super) fn as_directory(&self) -> Option<&str> {
        if self.plain {
            return None;
        }
        keyed::family_of_directory(&self.group)
    }

    pub(super) fn folder(&self, dir: &Path) -> Folder {
        Folder(dir.join(&self.file).with_added_extension(SEGMENTS))
    }

    pub(super) fn encode_schema(schema: &GroupSchema) -> anyhow::Result<String> {
        Ok(BASE64.encode(&wire::encode(schema)?))
    }

    pub(super) fn schema(&self) -> anyhow::Result<Option<Arc<GroupSchema>>> {
        let decode = |text: &String| anyhow::Ok(wire::decode(&BASE64.decode(text.as_bytes())?)?);
        let schema = self.types.as_ref().map(decode).transpose();
        schema.context("the manifest has types that cannot be read")
    }

    fn line(&self) -> String {
        let group = printable(&self.group);
        let bytes = HumanBytes(self.bytes);
        let stale = match (self.current, self.contradicted) {
            (true, _) => "",
            (false, false) => ", may be stale",
            (false, true) => ", changed by a restart",
        };
        let segments = self.segments.map_or_else(String::new, |segments| {
            format!(
                ", and {} in {} segment(s)",
                HumanBytes(segments.bytes),
                segments.count
            )
        });
        format!(
            "{group}: version {}, {bytes}{segments}{stale}",
            self.version
        )
    }
}

/// A name that every file system accepts. The digest separates groups that differ only in case or in
/// replaced characters.
pub(super) fn file_name(group: &str) -> String {
    let plain = |c: char| match c.is_ascii_alphanumeric() {
        true => c.to_ascii_lowercase(),
        false => '_',
    };
    let stem: String = group.chars().take(MAX_STEM).map(plain).collect();
    format!(
        "{stem}-{}.export",
        &blake3::hash(group.as_bytes()).to_hex()[..16]
    )
}
