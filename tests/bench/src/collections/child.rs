//! Child process jobs for the collection benchmarks: holding a map, or reading one.

use super::{
    kind::{Hashed, Kind, Sorted},
    reader, replica,
};
use crate::child::build;

/// `REPLICA KIND ENTRIES`: fills a map in a single-member group and prints its memory usage.
pub(super) const REPLICA: &str = "replica";
/// `STD KIND ENTRIES`: fills the corresponding std map and prints its memory usage.
pub(super) const STD: &str = "std";
/// `READER NETWORK ENTRIES TICKET…`: catches up with the map and prints the time and memory used.
pub(super) const READER: &str = "reader";

/// Runs the job that `args` describes.
pub(crate) async fn child(args: &[String]) -> anyhow::Result<()> {
    match args {
        [role, kind, entries] if role == REPLICA && kind == Hashed::NAME => {
            replica::hold::<Hashed>(entries.parse()?).await
        }
        [role, kind, entries] if role == REPLICA && kind == Sorted::NAME => {
            replica::hold::<Sorted>(entries.parse()?).await
        }
        [role, kind, entries] if role == STD && kind == Hashed::NAME => {
            replica::hold_std::<Hashed>(entries.parse()?)
        }
        [role, kind, entries] if role == STD && kind == Sorted::NAME => {
            replica::hold_std::<Sorted>(entries.parse()?)
        }
        [role, name, entries, bootstrap @ ..] if role == READER => {
            let network = build(name, bootstrap).await?;
            reader::follow(&network, entries.parse()?).await?;
            network.shutdown().await;
            Ok(())
        }
        other => anyhow::bail!("a child cannot do {other:?}"),
    }
}
