//! The subcommands of `mosaik keyed`.

use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use clap::Args;
use mosaik_base::{
    id::{
        PeerId,
        keyed::{group_name, split},
    },
    status::suggest,
};
use serde_json::json;

use super::family::{Family, is_hosted, is_keyed};
use crate::{
    cli::{
        args::{parse_duration, raised_answer_time},
        names, node,
        output::{note, print, printable},
        peers::settled,
        secrets::GroupKey,
        signal::{End, Interrupt},
        waiting::announced,
        watcher::{self, Watcher},
    },
    keyed::{DeleteOptions, KeyError, KeyInfo, KeyPhase, Operator},
    network::Network,
};

pub(in crate::cli) const EXAMPLES: &str = "\
Examples:
  mosaik keyed list market                   the keys, with their hosts
  mosaik keyed create market/7               found a key, unless it exists
  mosaik keyed move market/7 --from engine-2 move it to the best other host
  mosaik keyed balance market --pause        stop the moves that even out zones and counts
  mosaik keyed delete market/7               erase it, once its outboxes are empty
  mosaik keyed forget market/7               let the deleted key be created again
  mosaik keyed adopt market                  take over the hosts' keys, after the directory was lost

Exit codes:
  0    done
  1    failed at run time; an order that is not confirmed may still take effect
  2    invalid arguments
  130  interrupted by Ctrl-C or SIGTERM";

#[derive(Debug, clap::Subcommand)]
pub(in crate::cli) enum Command {
    /// List the keys, with their phases and hosts
    #[command(after_help = EXAMPLES)]
    List(All),
    /// Found a key, unless it exists
    #[command(after_help = EXAMPLES)]
    Create(One),
    /// Delete a key; each host first saves an export
    #[command(after_help = EXAMPLES)]
    Delete {
        #[command(flatten)]
        one: One,
        /// Delete also an unavailable key, and discard the messages in its outboxes
        #[arg(long)]
        force: bool,
        /// Save no export, so that only backups keep the key's state
        #[arg(long)]
        no_export: bool,
    },
    /// Free the name of a deleted key, or let hosts erase a second history of a key
    #[command(after_help = EXAMPLES)]
    Forget(One),
    /// Move a key from one host to another
    #[command(after_help = EXAMPLES)]
    Move {
        #[command(flatten)]
        one: One,
        /// Name or id of the host that gives the key up
        #[arg(long, value_name = "NODE")]
        from: String,
        /// Name or id of the new host; by default the best by zone and load
        #[arg(long, value_name = "NODE")]
        to: Option<String>,
    },
    /// Say whether keys move by themselves to even out zones and counts, or change that
    #[command(after_help = EXAMPLES)]
    Balance {
        #[command(flatten)]
        all: All,
        /// Start no further move; absent and drained hosts are still replaced
        #[arg(long)]
        pause: bool,
        /// End the pause
        #[arg(long, conflicts_with = "pause")]
        resume: bool,
    },
    /// Take over the keys that hosts hold under another directory; start all hosts first
    #[command(after_help = EXAMPLES)]
    Adopt(All),
}

#[derive(Debug, Args)]
pub(in crate::cli) struct All {
    /// Name of the keyed group, such as `market`
    group: String,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct One {
    /// The keyed group and the key, such as `market/7`
    #[arg(value_name = "GROUP/KEY", value_parser = parse_name)]
    group: (String, String),
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Args)]
struct Common {
    /// Print one JSON object a line
    #[arg(long)]
    json: bool,
    /// How long to wait for the directory and the hosts [default: 30s], and for each node's status [default and minimum: 2s]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    timeout: Option<Duration>,
    #[command(flatten)]
    key: GroupKey,
    #[command(flatten)]
    watcher: Watcher,
}

impl Common {
    /// How long to wait for the directory and the hosts.
    fn timeout(&self) -> Duration {
        self.timeout.unwrap_or(Duration::from_secs(30))
    }

    /// How long a survey waits for each node's status.
    fn answer_time(&self) -> Duration {
        raised_answer_time(self.timeout)
    }
}

impl Command {
    pub(in crate::cli) fn verbosity(&self) -> u8 {
        self.target().2.watcher.verbosity()
    }

    pub(in crate::cli) async fn run(self, interrupt: &Interrupt) -> anyhow::Result<End> {
        node::with(
            self.target().2.watcher.builder()?,
            interrupt,
            |network| async move {
                settled(&network).await;
                // A host may have written a part of the text.
                let safe = |error| anyhow!("{}", printable(&format!("{error:#}")));
                let what = format!("the key directory and the hosts of `{}`", self.target().0);
                print(announced(what, self.work(&network)).await.map_err(safe)?)?;
                Ok(End::Done)
            },
        )
        .await
    }

    async fn work(&self, network: &Network) -> anyhow::Result<Vec<String>> {
        let (name, key, common) = self.target();
        ensure!(
            is_keyed(network, name),
            "no live peer hosts a keyed group `{name}`"
        );
        let family = Family::new(network, name, common.key.get(), Some(common.timeout()));
        let operator = &family.operator;
        let group = group_name(name, key);
        let (result, outcome) = match self {
            Self::List(_) => {
                let keys = operator.list().await.with_context(|| family.unlisted())?;
                return Ok(keys
                    .iter()
                    .map(|info| line(network, name, info, common.json))
                    .collect());
            }
            Self::Adopt(_) => {
                let count = operator.adopt().await?;
                return Ok(vec![match common.json {
                    true => json!({ "group": name, "adopted": count }).to_string(),
                    false => format!("{}: directories adopted: {count}", printable(name)),
                }]);
            }
            Self::Balance { pause, resume, .. } => {
                let is_on = match *pause || *resume {
                    true => operator.set_balancing(*resume).await.map(|()| *resume)?,
                    false => operator.is_balancing().await?,
                };
                let state = if is_on { "on" } else { "paused" };
                return Ok(vec![match common.json {
                    true => json!({ "group": name, "balancing": is_on }).to_string(),
                    false => format!("{}: the balancing is {state}", printable(name)),
                }]);
            }
            Self::Create(_) => (operator.create(key).await, "exists"),
            Self::Delete {
                force, no_export, ..
            } => (delete(operator, key, *force, *no_export).await, "deleted"),
            Self::Forget(_) => (operator.forget(key).await, "forgotten"),
            Self::Move { from, to, .. } => {
                let limit = common.answer_time();
                let from = watcher::resolve_member(network, &group, from, limit).await?;
                let to = watcher::resolve_any(network, to.as_deref(), limit).await?;
                (operator.move_key(key, from, to).await, "moved")
            }
        };
        if let Err(error) = result {
            let remedy = match error {
                KeyError::Deleted => suggest("keyed forget {}", &[&group]),
                KeyError::OtherDirectory => suggest("keyed adopt {}", &[name]),
                KeyError::Undelivered(_) => suggest("keyed delete --force {}", &[&group]),
                _ => return Err(error).context(format!("`{group}`")),
            };
            bail!("`{group}`: {error}: {remedy}");
        }
        Ok(vec![match common.json {
            true => json!({ "group": group, "key": key, "result": outcome }).to_string(),
            false => format!("{}: {outcome}", printable(&group)),
        }])
    }

    /// The keyed group, the key if the command has one, and the options.
    fn target(&self) -> (&str, &str, &Common) {
        match self {
            Self::List(all) | Self::Adopt(all) | Self::Balance { all, .. } => {
                (&all.group, "", &all.common)
            }
            Self::Create(one)
            | Self::Forget(one)
            | Self::Delete { one, .. }
            | Self::Move { one, .. } => (&one.group.0, &one.group.1, &one.common),
        }
    }
}

async fn delete(
    operator: &Operator,
    key: &str,
    force: bool,
    no_export: bool,
) -> Result<(), KeyError> {
    let mut options = DeleteOptions::default();
    if force {
        options = options.force();
    }
    if no_export {
        options = options.without_export();
    }
    for (method, count) in operator.delete_with(key, options).await?.timers {
        note(printable(&format!(
            "warning: {count} pending timer(s) of `{method}` will not fire"
        )));
    }
    Ok(())
}

fn line(network: &Network, family: &str, info: &KeyInfo, json: bool) -> String {
    let group = group_name(family, &info.key);
    let is_hosted = is_hosted(network, &group);
    let phase = match info.phase {
        KeyPhase::Planned => "planned",
        KeyPhase::Founded => "founded",
        KeyPhase::Restored => "restored",
        KeyPhase::Deleting => "deleting",
    };
    if json {
        let [hosts, leaving] = [&info.hosts, &info.leaving]
            .map(|peers| Vec::from_iter(peers.iter().map(PeerId::to_string)));
        return json!({ "group": group, "key": info.key, "phase": phase, "hosted": is_hosted, "hosts": hosts, "leaving": leaving }).to_string();
    }
    let names = names::known();
    let mut parts = vec![format!("{}: {phase}", printable(&group))];
    for (role, peers) in [("on", &info.hosts), ("leaving", &info.leaving)] {
        let labels = Vec::from_iter(peers.iter().map(|peer| names.label(*peer)));
        if !labels.is_empty() {
            parts.push(format!("{role} {}", labels.join(", ")));
        }
    }
    if !is_hosted {
        parts.push("no running host holds it".into());
    }
    parts.join("; ")
}

fn parse_name(text: &str) -> Result<(String, String), &'static str> {
    let (family, key) = split(text).ok_or("give the group and the key, as in `market/7`")?;
    Ok((family.into(), key.into()))
}
