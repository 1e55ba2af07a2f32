//! The subcommands about outboxes, with their arguments and help texts.

use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use clap::Args;
use mosaik_base::{
    id::{GroupId, keyed::group_name},
    rt,
    status::text::escaped_lines,
};

use super::{list, mend::Mender};
use crate::{
    cli::{
        args::{parse_duration, raised_answer_time},
        keys::KeyOptions,
        operator,
        peers::settled,
        signal::{End, Interrupt},
        waiting::announced,
        watcher::{self, Watcher},
    },
    network::Network,
    outbox::operator::{Operator, split_lane},
};

/// The number of times that a leader is asked for its status, and the pause between them.
const SURVEYS: usize = 4;
const SURVEY_PAUSE: Duration = Duration::from_millis(500);

pub(in crate::cli) const EXAMPLES: &str = "\
Examples:
  mosaik outbox list                         the outboxes of all groups, and what stops them
  mosaik outbox show market fills            the oldest messages of an outbox
  mosaik outbox retry market fills           run a blocked message again, after the fix is deployed
  mosaik outbox skip market fills 17         give message 17 up
  mosaik outbox skip accounts orders/7 40 --through
                                             give up the messages to the absent key 7, up to message 40
  mosaik outbox resume market fills          propose where a waiting link resumes, or end a restore's hold
  mosaik outbox resume market fills 75       deliver from message 75 on, and drop the earlier messages

Exit codes:
  0    done; `list` succeeds whatever the outboxes' conditions are
  1    failed at run time, or `resume` has only made a proposal
  2    invalid arguments
  130  interrupted by Ctrl-C or SIGTERM";

#[derive(Debug, clap::Subcommand)]
pub(in crate::cli) enum Command {
    /// List outboxes, with their backlogs and what stops them
    #[command(after_help = EXAMPLES)]
    List {
        /// The sending group; by default all groups
        group: Option<String>,
        #[command(flatten)]
        common: Common,
    },
    /// Print queued messages, the oldest first
    #[command(after_help = EXAMPLES)]
    Show {
        #[command(flatten)]
        one: One,
        /// Begin at this message
        #[arg(long, value_name = "NUMBER", default_value_t = 1)]
        from: u64,
        /// The most messages to print
        #[arg(long, value_name = "COUNT", default_value_t = 10)]
        limit: u32,
    },
    /// Run a blocked message again; all nodes must have the corrected program
    #[command(after_help = EXAMPLES)]
    Retry(One),
    /// Print a message, and give it up for good
    #[command(after_help = EXAMPLES)]
    Skip {
        #[command(flatten)]
        one: One,
        /// The message, as `list` and `show` number it
        number: u64,
        /// Give up all earlier messages too; only for an effect, or the lane of an unknown or deleted key
        #[arg(long)]
        through: bool,
    },
    /// Let a waiting link deliver again, and end the hold of a restore
    #[command(after_help = EXAMPLES)]
    Resume {
        #[command(flatten)]
        one: One,
        /// The first message to deliver; without it, a waiting link only gets a proposal
        first: Option<u64>,
    },
}

#[derive(Debug, Args)]
pub(in crate::cli) struct One {
    /// The sending group
    group: String,
    /// The outbox or the lane, as `list` names it
    outbox: String,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct Common {
    /// Print one JSON object a line
    #[arg(long)]
    json: bool,
    /// How long to wait for each answer of a group [default: 5s], and for each node's status [default and minimum: 2s]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    timeout: Option<Duration>,
    #[command(flatten)]
    keys: KeyOptions,
    #[command(flatten)]
    watcher: Watcher,
}

impl Common {
    /// How long to wait for each answer of a group.
    fn timeout(&self) -> Duration {
        self.timeout.unwrap_or(Duration::from_secs(5))
    }

    /// How long a survey waits for each node's status.
    fn answer_time(&self) -> Duration {
        raised_answer_time(self.timeout)
    }
}

impl Command {
    pub(in crate::cli) fn verbosity(&self) -> u8 {
        self.target().1.watcher.verbosity()
    }

    pub(in crate::cli) async fn run(self, interrupt: &Interrupt) -> anyhow::Result<End> {
        let (_, common) = self.target();
        let builder = common.watcher.builder()?;
        let keys = common.keys.read()?;
        operator::with(
            builder,
            interrupt,
            keys,
            common.timeout(),
            async |network, operator| {
                settled(network).await;
                // A member may have written a part of the text.
                let safe = |error| anyhow!("{}", escaped_lines(&format!("{error:#}")).trim_end());
                let what = "the groups that send and receive the messages";
                announced(what, self.work(network, operator))
                    .await
                    .map_err(safe)?;
                Ok(End::Done)
            },
        )
        .await
    }

    async fn work(&self, network: &Network, operator: &Operator) -> anyhow::Result<()> {
        let (group, common) = self.target();
        if let Some(name) = group {
            let catalog = network.discovery().catalog();
            let id = GroupId::from_name(name);
            ensure!(
                catalog.iter().any(|entry| entry.group(id).is_some()),
                "no live peer takes part in a group `{name}`"
            );
        }
        match self {
            Self::List { .. } => {
                list::run(network, operator, group, common.answer_time(), common.json).await
            }
            Self::Show { one, from, limit } => one.mender(operator).show(*from, *limit).await,
            Self::Retry(one) => one.mender(operator).retry().await,
            Self::Skip {
                one,
                number,
                through,
            } => one.mender(operator).skip(*number, *through).await,
            Self::Resume { one, first } => {
                one.find_receiver(network, operator).await?;
                one.mender(operator).resume(*first).await
            }
        }
    }

    fn target(&self) -> (Option<&str>, &Common) {
        match self {
            Self::List { group, common } => (group.as_deref(), common),
            Self::Show { one, .. }
            | Self::Retry(one)
            | Self::Skip { one, .. }
            | Self::Resume { one, .. } => (Some(&one.group), &one.common),
        }
    }
}

impl One {
    /// The receiver of an unused outbox may have messages from an earlier history of the sender.
    async fn find_receiver(&self, network: &Network, operator: &Operator) -> anyhow::Result<()> {
        let view = operator.get(&self.group, &self.outbox).await?;
        if view.is_effect || view.to.is_some() {
            return Ok(());
        }
        let (name, key) = split_lane(&self.outbox);
        for _ in 0..SURVEYS {
            let survey = watcher::survey(network, self.common.answer_time()).await;
            let reports = survey.groups();
            let reported = reports.get(self.group.as_str());
            let mut outboxes = reported.into_iter().flat_map(|group| &group.outboxes);
            let Some(status) = outboxes.find(|status| status.name == name) else {
                rt::sleep(SURVEY_PAUSE).await;
                continue;
            };
            if let Some(to) = &status.to {
                let to = key.map_or_else(|| to.clone(), |key| group_name(to, key));
                operator.assume_receiver(&self.group, &self.outbox, to);
            }
            return Ok(());
        }
        // Without its receiver, a waiting link would pass for a link that fits.
        bail!(
            "nothing has changed, because only the leader of `{}` knows the outbox's receiver, and that leader gives no status; try again",
            self.group
        )
    }

    fn mender<'a>(&'a self, operator: &'a Operator) -> Mender<'a> {
        Mender {
            operator,
            group: &self.group,
            outbox: &self.outbox,
            json: self.common.json,
        }
    }
}
