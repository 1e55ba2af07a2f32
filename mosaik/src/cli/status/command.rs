//! The arguments and help texts of `status`, `top` and `explain`.

use clap::{Args, Subcommand};

use super::{once, top};
use crate::cli::{
    args::SurveyOptions,
    signal::{End, Interrupt},
    watcher::{self, Watcher},
};

const STATUS_EXAMPLES: &str = "\
Examples:
  mosaik status                              the network on one screen, problems first
  mosaik status --all                        every row of every table
  mosaik status --json | jq '.problems[]'    the problems, for a script
  mosaik status --may-stop orders-2          whether groups and services continue without this node

Exit codes:
  0    there are nodes, and none has a problem; with --may-stop, the node may stop
  1    there are problems, or no node was found; with --may-stop, the node is needed, or that is unknown
  2    invalid arguments
  130  interrupted by Ctrl-C or SIGTERM";

const TOP_EXAMPLES: &str = "\
Examples:
  mosaik top                                 Tab changes the table, `s` the order, and `q` quits
  mosaik top --json                          print what `status --json` prints, once a second

Exit codes:
  0    the user has quit
  1    failed at run time
  2    invalid arguments
  130  interrupted by Ctrl-C or SIGTERM";

const EXPLAIN_EXAMPLES: &str = "\
Examples:
  mosaik explain gateway-2                   what this node waits for, and why
  mosaik explain 5c3f                        the same, by the beginning of its id

Exit codes:
  0    success
  1    the node is unknown, or gives no answer
  2    invalid arguments
  130  interrupted by Ctrl-C or SIGTERM";

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum Command {
    /// Show the network on one screen, problems first
    #[command(after_help = STATUS_EXAMPLES)]
    Status {
        /// Print all rows; otherwise a table ends after its 15 most urgent rows
        #[arg(long)]
        all: bool,
        /// Only tell whether this node may stop now; takes a name, an id, or the beginning of an id
        #[arg(long, value_name = "NODE", conflicts_with = "all")]
        may_stop: Option<String>,
        #[command(flatten)]
        common: Common,
    },
    /// Show nodes, topics, services and groups live, sorted by rate or lag
    #[command(after_help = TOP_EXAMPLES)]
    Top(Common),
    /// Print a node's own account of what it waits for, and why
    #[command(after_help = EXPLAIN_EXAMPLES)]
    Explain {
        /// Name, id, or beginning of the id of the node
        #[arg(value_name = "NODE")]
        asked: String,
        #[command(flatten)]
        common: Common,
    },
}

#[derive(Debug, Args)]
pub(in crate::cli) struct Common {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    survey: SurveyOptions,
    #[command(flatten)]
    watcher: Watcher,
}

impl Command {
    fn common(&self) -> &Common {
        match self {
            Self::Status { common, .. } | Self::Top(common) | Self::Explain { common, .. } => {
                common
            }
        }
    }

    pub(in crate::cli) fn verbosity(&self) -> u8 {
        self.common().watcher.verbosity()
    }

    /// Whether the command draws on the whole terminal, which log lines would garble.
    pub(in crate::cli) fn owns_terminal(&self) -> bool {
        matches!(self, Self::Top(common) if !common.json)
    }

    pub(in crate::cli) async fn run(self, interrupt: &Interrupt) -> anyhow::Result<End> {
        let Common {
            json,
            survey,
            watcher,
        } = self.common();
        let limit = survey.answer_time();
        let builder = watcher.builder()?;
        watcher::with(builder, interrupt, async |network| match &self {
            Self::Status {
                may_stop: Some(asked),
                ..
            } => once::may_stop(network, asked, limit, *json).await,
            Self::Status { all, .. } => once::status(network, limit, *all, *json).await,
            Self::Explain { asked, .. } => once::explain(network, asked, limit, *json).await,
            Self::Top(_) if *json => once::repeat(network, limit).await,
            Self::Top(_) => top::run(network, limit).await,
        })
        .await
    }
}
