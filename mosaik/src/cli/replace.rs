//! The safeguards of `--replace`, which `mosaik restore` and `mosaik group import` share.

use std::path::{Path, PathBuf};

use anyhow::bail;
use clap::Args;
use mosaik_base::rt::{self, fs};

use super::output::{network_label, note};

/// The context of each error of a save.
pub(super) const UNSAVED: &str =
    "cannot save the state that `--replace` discards; `--no-save` continues without a copy";
/// Begins the name of the directory with the discarded states.
pub(super) const COPY: &str = "replaced-";

#[derive(Debug, Args)]
pub(super) struct Saving {
    /// With `--replace`, do not save the current state first
    #[arg(long, requires = "replace")]
    pub(super) no_save: bool,
    /// With `--replace`, save the current state below this directory; by default beside the files that are read
    #[arg(
        long,
        value_name = "DIR",
        requires = "replace",
        conflicts_with = "no_save"
    )]
    save_to: Option<PathBuf>,
}

impl Saving {
    /// Creates a new directory for the discarded states. `source` is often read-only, so other places follow.
    pub(super) fn create_dir(&self, source: Option<&Path>) -> anyhow::Result<PathBuf> {
        let parents = match &self.save_to {
            Some(dir) => vec![dir.clone()],
            None => (source.map(Path::to_owned).into_iter())
                .chain([".".into(), std::env::temp_dir()])
                .collect(),
        };
        let name = format!("{COPY}{}-{:04x}", rt::unix_millis(), rt::random_u64() >> 48);
        for dir in parents.iter().map(|parent| parent.join(&name)) {
            match fs::create_top_dir(&dir) {
                Ok(()) => return Ok(dir),
                Err(error) => note(format_args!(
                    "warning: cannot create {}: {error}",
                    dir.display()
                )),
            }
        }
        bail!("no directory can be created; name another with `--save-to`")
    }
}

/// Names the network, which may come from a variable that the operator has forgotten.
pub(super) fn name_network(network: &str) {
    note(format_args!(
        "warning: `--replace` discards data of the network `{}`",
        network_label(network)
    ));
}
