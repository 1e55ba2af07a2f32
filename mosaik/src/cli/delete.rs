//! `mosaik delete`: erases a group, store, durable topic or keyed group that no program runs any more.

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use mosaik_base::id::PeerId;

use super::{
    names, node,
    output::{note, print, printable},
    peers::settled,
    signal::{End, Interrupt},
    waiting::announced,
    watcher::{MIN_PREFIX, Watcher},
};
use crate::{
    groups::layer::CharterId,
    insight::{DeleteError, Deletion, DeletionPlan},
    network::Network,
};

pub(super) const EXAMPLES: &str = "\
First deploy a program without the declaration. The command and each node with data need the operator's secret.

Examples:
  mosaik delete orders                       show what would be erased, and what would stay
  mosaik delete orders --yes                 erase it on all nodes
  mosaik delete orders --without db-3 --yes  the same, if the disk of one member is gone for good

Exit codes:
  0    the data are erased, and the name is free
  1    the deletion is refused, not confirmed, or unfinished; it is safe to repeat
  2    invalid arguments
  130  interrupted by Ctrl-C or SIGTERM; some nodes may still erase their data";

#[derive(Debug, Args)]
pub(super) struct Command {
    /// Declared name of the group, store, durable topic or keyed group
    #[arg(value_name = "NAME")]
    target: String,
    /// Name or id of a member whose disk is gone for good; may be repeated
    #[arg(long, value_name = "NODE")]
    without: Vec<String>,
    /// Confirm the loss of the data
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    watcher: Watcher,
}

impl Command {
    pub(super) fn verbosity(&self) -> u8 {
        self.watcher.verbosity()
    }

    pub(super) async fn run(self, interrupt: &Interrupt) -> anyhow::Result<End> {
        let builder = self.watcher.builder()?;
        node::with(builder, interrupt, |network| async move {
            settled(&network).await;
            let name = printable(&self.target);
            let failed = || format!("`{name}` is not deleted");
            let plan = announced("all nodes to list their data", self.plan(&network)).await.with_context(failed)?;
            print(lines(&plan.deletion))?;
            for peer in &plan.deletion.skipped {
                note(format_args!(
                    "warning: node {} is left out; if its disk has `{name}` and returns, that history can return too; \
                     so start that node without the declaration and delete again, before you reuse the name",
                    peer.short()
                ));
            }
            for peer in &plan.deletion.clients {
                note(format_args!(
                    "warning: node {} still has a client of `{name}`; backups wait for the group until its program drops that handle",
                    peer.short()
                ));
            }
            for sender in &plan.deletion.stopped_senders {
                note(format_args!(
                    "warning: `{}` does not run, and may have messages for `{name}`; they stay in its outboxes",
                    printable(sender)
                ));
            }
            let Deletion { open_jobs, delayed, .. } = plan.deletion;
            if open_jobs > 0 || delayed > 0 {
                note(format_args!(
                    "warning: `{name}` still has {open_jobs} open job(s) and {delayed} delayed message(s), which will never run"
                ));
            }
            note(format_args!(
                "warning: this erases `{name}` for good; the unsent messages of its own outboxes are lost too"
            ));
            ensure!(self.yes, "nothing was done; give `--yes` to confirm, before any `--`");
            let erasing = plan.carry_out(network.groups());
            announced("the nodes to erase their data", erasing).await.with_context(failed)?;
            note(format_args!("`{name}` is deleted"));
            Ok(End::Done)
        })
        .await
    }

    async fn plan(&self, network: &Network) -> anyhow::Result<DeletionPlan> {
        let groups = network.groups();
        let mut plan = DeletionPlan::make(groups, &self.target, &[]).await;
        // Only the stored logs know the dead members, whose names may belong to new nodes by now.
        if let Err(DeleteError::Unanswered(absent)) = &plan
            && !self.without.is_empty()
        {
            let mut without = Vec::new();
            for given in &self.without {
                without.extend(find(absent, given)?);
            }
            plan = DeletionPlan::make(groups, &self.target, &without).await;
        }
        match plan {
            Err(error @ DeleteError::Unanswered(_)) => {
                bail!("{error}; `--without NODE` declares a disk gone")
            }
            plan => Ok(plan?),
        }
    }
}

/// Finds an absent node by its name, its id, or the beginning of its id.
fn find(absent: &[(PeerId, String)], given: &str) -> anyhow::Result<Option<PeerId>> {
    let names = names::known();
    let prefix = given.to_ascii_lowercase();
    let mut found = absent.iter().map(|(peer, _)| *peer).filter(|peer| {
        let has_id = prefix.len() >= MIN_PREFIX && peer.to_string().starts_with(&prefix);
        has_id || names.get(*peer) == Some(given)
    });
    let first = found.next();
    ensure!(
        found.next().is_none(),
        "`{}` fits several nodes; give their ids",
        printable(given)
    );
    Ok(first)
}

fn lines(deletion: &Deletion) -> Vec<String> {
    let names = names::known();
    let mut lines = Vec::new();
    for (group, charter) in &deletion.charters {
        lines.push(format!(
            "erase  {group}, charter {}",
            CharterId::from_bytes(*charter)
        ));
    }
    for peer in &deletion.nodes {
        lines.push(format!("on     {}", names.label(*peer)));
    }
    for (peer, path) in &deletion.kept {
        lines.push(format!(
            "keep   {} on {}",
            path.display(),
            names.label(*peer)
        ));
    }
    lines
        .iter()
        .map(|line| printable(line).into_owned())
        .collect()
}
