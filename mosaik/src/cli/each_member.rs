//! The common part of `mosaik group verify`, `compact` and `pause`, which work on one group or on all keys of a keyed group.

use futures::FutureExt as _;
use mosaik_base::id::PeerId;

use super::{
    keyed, node, output,
    peers::settled,
    signal::{End, Interrupt},
};
use crate::network::{Builder, Network};

/// One of the groups for which the name on the command line stands.
pub(super) struct Target<'a> {
    pub(super) network: &'a Network,
    pub(super) name: &'a str,
    pub(super) key: Option<&'a str>,
    /// Begins a line about this group. It is empty unless the command covers several groups.
    pub(super) prefix: String,
}

impl Target<'_> {
    /// Prints one line for each member, with its id and its result.
    pub(super) fn print(
        &self,
        results: impl Iterator<Item = (PeerId, String)>,
    ) -> anyhow::Result<()> {
        let prefix = &self.prefix;
        output::print(
            results.map(|(peer, result)| format!("{prefix}{peer}  {}", output::printable(&result))),
        )
    }
}

/// Joins the network, and runs `work` on the named group. A keyed group stands for its directory and all its keys.
pub(super) async fn run(
    builder: Builder,
    group: &str,
    key: Option<&str>,
    interrupt: &Interrupt,
    work: impl AsyncFn(Target<'_>) -> anyhow::Result<()>,
) -> anyhow::Result<End> {
    node::with(builder, interrupt, |network| async move {
        settled(&network).await;
        let run_on = async |name: String| {
            keyed::check_name(&network, &name)?;
            let target = Target {
                network: &network,
                name: &name,
                key,
                prefix: keyed::prefix(group, &name),
            };
            work(target).await
        };
        keyed::each_group(&network, group, key, &|name| run_on(name).boxed_local()).await?;
        Ok(End::Done)
    })
    .await
}
