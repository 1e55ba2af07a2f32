//! The subcommands of `mosaik topic`, with their arguments and help texts.

use std::time::Duration;

use anyhow::anyhow;
use clap::Args;
use mosaik_base::{schema::Dialect, status::text::escaped_lines};
use mosaik_net::declare::Described;

use super::{
    jobs::{ChosenJobs, DelayedFilter, JobFilter, parse_id},
    mend::{Chosen, Mender, NewLimits, Reader, Target},
    show,
};
use crate::{
    cli::{
        args::{parse_duration, raised_answer_time},
        keys::KeyOptions,
        node,
        peers::settled,
        signal::{End, Interrupt},
        waiting::announced,
        watcher::Watcher,
    },
    network::Network,
    topics::{
        DelayedId,
        operator::{GROUP_PREFIX, Operator},
    },
};

pub(in crate::cli) const EXAMPLES: &str = "\
Examples:
  mosaik topic list                            the durable topics, and their sizes
  mosaik topic show trades                     limits, consumers, shares, schemas and files
  mosaik topic limits trades --retain 30d      keep messages longer
  mosaik topic forget trades --consumer audit  stop keeping messages for a consumer
  mosaik topic seek trades audit --since 2h    let a consumer read two hours again
  mosaik topic jobs trades settlers            the open jobs of a share, and what they wait for
  mosaik topic cancel trades settlers 17       make a dead letter of job 17
  mosaik topic pause trades settlers           give its workers no jobs until `resume`
  mosaik topic delayed trades                  the messages that wait for their time
  mosaik topic bury trades settlers --all      make dead letters of unreadable jobs
  mosaik topic letters trades settlers         the dead letters of a share
  mosaik topic requeue trades settlers --all   run them again
  mosaik topic verify trades                   read all files of all members again

An order that loses something says what, and takes effect only with `--yes`.

Exit codes:
  0    done; `list` and `show` succeed whatever they report
  1    failed at run time, `--yes` is missing, or `verify` has found a fault
  2    invalid arguments
  130  interrupted by Ctrl-C or SIGTERM";

#[derive(Debug, clap::Subcommand)]
pub(in crate::cli) enum Command {
    /// List the durable topics, and their sizes
    #[command(after_help = EXAMPLES)]
    List(Common),
    /// Print the sizes, limits, consumers, shares and schemas of a topic, and the files of each member
    #[command(after_help = EXAMPLES)]
    Show(One),
    /// Print or change the limits
    #[command(after_help = EXAMPLES)]
    Limits {
        #[command(flatten)]
        new: NewLimits,
        #[command(flatten)]
        order: Order,
    },
    /// Remove a named consumer or a share
    #[command(after_help = EXAMPLES)]
    Forget {
        #[command(flatten)]
        reader: Reader,
        #[command(flatten)]
        order: Order,
    },
    /// Move a named consumer
    #[command(after_help = EXAMPLES)]
    Seek {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        order: Order,
        /// Name of the consumer
        consumer: String,
    },
    /// Print the open jobs of a share, the oldest first
    #[command(after_help = EXAMPLES)]
    Jobs {
        #[command(flatten)]
        one: One,
        #[command(flatten)]
        filter: JobFilter,
    },
    /// End the delays of postponed jobs
    #[command(after_help = EXAMPLES)]
    Run {
        #[command(flatten)]
        one: One,
        #[command(flatten)]
        chosen: ChosenJobs,
    },
    /// Make dead letters of open jobs that no worker has
    #[command(after_help = EXAMPLES)]
    Cancel {
        /// Print the jobs, and remove them for good
        #[arg(long)]
        discard: bool,
        #[command(flatten)]
        order: Order,
        #[command(flatten)]
        chosen: ChosenJobs,
    },
    /// Stop giving the jobs of a share to its workers
    #[command(after_help = EXAMPLES)]
    Pause {
        #[command(flatten)]
        one: One,
        /// Name of the share
        share: String,
    },
    /// End the pause of a share
    #[command(after_help = EXAMPLES)]
    Resume {
        #[command(flatten)]
        one: One,
        /// Name of the share
        share: String,
    },
    /// Remove all open jobs of a share for good
    #[command(after_help = EXAMPLES)]
    Purge {
        #[command(flatten)]
        order: Order,
        /// Name of the share
        share: String,
    },
    /// Print the messages that wait for their time, the next first
    #[command(after_help = EXAMPLES)]
    Delayed {
        #[command(flatten)]
        one: One,
        #[command(flatten)]
        filter: DelayedFilter,
    },
    /// Append a delayed message now
    #[command(after_help = EXAMPLES)]
    RunDelayed {
        #[command(flatten)]
        one: One,
        /// Id of the message as `delayed` prints it, or `key:` and its idempotency key
        #[arg(value_parser = parse_id)]
        id: DelayedId,
    },
    /// Print a delayed message, and remove it for good
    #[command(after_help = EXAMPLES)]
    CancelDelayed {
        #[command(flatten)]
        order: Order,
        /// Id of the message as `delayed` prints it, or `key:` and its idempotency key
        #[arg(value_parser = parse_id)]
        id: DelayedId,
    },
    /// Print the dead letters of a share, the oldest first
    #[command(after_help = EXAMPLES)]
    Letters {
        /// Begin at this offset
        #[arg(long, value_name = "OFFSET", default_value_t = 1)]
        from: u64,
        /// The most letters to print
        #[arg(long, value_name = "COUNT", default_value_t = 100)]
        limit: usize,
        #[command(flatten)]
        one: One,
        /// Name of the share
        share: String,
    },
    /// Make dead letters of the jobs that no worker can read
    ///
    /// `--all` includes the unreadable jobs that wait behind them for their keys. Busy workers may find those only after the command
    /// has ended. A job that is buried and requeued runs after later jobs of its key.
    #[command(after_help = EXAMPLES)]
    Bury {
        #[command(flatten)]
        one: One,
        #[command(flatten)]
        chosen: Chosen,
    },
    /// Queue dead letters again
    #[command(after_help = EXAMPLES)]
    Requeue {
        #[command(flatten)]
        one: One,
        #[command(flatten)]
        chosen: Chosen,
    },
    /// Print dead letters, and remove them for good
    #[command(after_help = EXAMPLES)]
    Discard {
        #[command(flatten)]
        order: Order,
        #[command(flatten)]
        chosen: Chosen,
    },
    /// Make each member read all its files again, and fail if one is damaged or absent
    #[command(after_help = EXAMPLES)]
    Verify(One),
    /// Give up the segments that no member has, so that readers can pass them
    #[command(after_help = EXAMPLES)]
    AcceptLoss(Order),
}

#[derive(Debug, Args)]
pub(in crate::cli) struct Order {
    /// Confirm the loss that the command names without this option
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    one: One,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct One {
    /// Name of the durable topic
    topic: String,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct Common {
    /// Print one JSON object a line
    #[arg(long)]
    json: bool,
    /// How long to wait for each answer of a topic [default: 10s], and for each node's status [default and minimum: 2s]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    timeout: Option<Duration>,
    #[command(flatten)]
    keys: KeyOptions,
    #[command(flatten)]
    watcher: Watcher,
}

impl Common {
    /// How long to wait for each answer of a topic.
    fn timeout(&self) -> Duration {
        self.timeout.unwrap_or(Duration::from_secs(10))
    }

    /// How long a survey waits for each node's status.
    fn answer_time(&self) -> Duration {
        raised_answer_time(self.timeout)
    }
}

impl Command {
    pub(in crate::cli) fn verbosity(&self) -> u8 {
        self.common().watcher.verbosity()
    }

    pub(in crate::cli) async fn run(&self, interrupt: &Interrupt) -> anyhow::Result<End> {
        let common = self.common();
        let keys = common.keys.read()?;
        node::with(common.watcher.builder()?, interrupt, |network| async move {
            let mut operator = Operator::new(network.groups())
                .timeout(common.timeout())
                .keys(move |topic| {
                    keys.of(&format!("{GROUP_PREFIX}{topic}"))
                        .map(str::to_owned)
                });
            if let Some(topic) = self.printed_topic() {
                settled(&network).await;
                let description = network
                    .description_for_output(None, Described::Topic, topic)
                    .await;
                operator.description = description.in_dialect(Dialect::Readable);
            }
            // A member may have written a part of the text.
            let safe = |error| anyhow!("{}", escaped_lines(&format!("{error:#}")).trim_end());
            announced(
                "the nodes that store the topic",
                self.work(&network, &operator),
            )
            .await
            .map_err(safe)?;
            Ok(End::Done)
        })
        .await
    }

    /// The topic, if the command prints some of its messages.
    fn printed_topic(&self) -> Option<&str> {
        match self {
            Self::Letters { one, .. } | Self::Jobs { one, .. } | Self::Delayed { one, .. } => {
                Some(&one.topic)
            }
            Self::Discard { order, .. }
            | Self::CancelDelayed { order, .. }
            | Self::Cancel {
                order,
                discard: true,
                ..
            } => Some(&order.one.topic),
            _ => None,
        }
    }

    async fn work(&self, network: &Network, operator: &Operator) -> anyhow::Result<()> {
        // The other subcommands need only one member.
        if let Self::List(_) | Self::Show(_) | Self::Verify(_) | Self::AcceptLoss(_) = self {
            settled(network).await;
        }
        let json = self.common().json;
        let mender = |one: &One, yes| Mender {
            operator,
            topic: one.topic.clone(),
            json,
            yes,
        };
        let ordered = |order: &Order| mender(&order.one, order.yes);
        match self {
            Self::List(_) => show::list(network, operator, self.common().answer_time(), json).await,
            Self::Show(one) => show::topic(operator, &one.topic, json).await,
            Self::Verify(one) => show::verify(operator, &one.topic, json).await,
            Self::Limits { order, new } => ordered(order).limits(new).await,
            Self::Forget { order, reader } => ordered(order).forget(reader).await,
            Self::Seek {
                order,
                consumer,
                target,
            } => ordered(order).seek(consumer, target).await,
            Self::Letters {
                one,
                share,
                from,
                limit,
                ..
            } => mender(one, false).letters(share, *from, *limit).await,
            Self::Jobs { one, filter, .. } => mender(one, false).jobs(filter).await,
            Self::Run { one, chosen } => mender(one, false).run_jobs(chosen).await,
            Self::Cancel {
                order,
                chosen,
                discard,
            } => ordered(order).cancel_jobs(chosen, *discard).await,
            Self::Pause { one, share } => mender(one, false).pause(share).await,
            Self::Resume { one, share } => mender(one, false).resume(share).await,
            Self::Purge { order, share } => ordered(order).purge(share).await,
            Self::Delayed { one, filter, .. } => mender(one, false).delayed(filter).await,
            Self::RunDelayed { one, id } => mender(one, false).run_delayed(*id).await,
            Self::CancelDelayed { order, id } => ordered(order).cancel_delayed(*id).await,
            Self::Bury { one, chosen } => mender(one, false).bury(chosen).await,
            Self::Requeue { one, chosen } => mender(one, false).requeue(chosen).await,
            Self::Discard { order, chosen, .. } => ordered(order).discard(chosen).await,
            Self::AcceptLoss(order) => ordered(order).accept_loss().await,
        }
    }

    fn common(&self) -> &Common {
        match self {
            Self::List(common) => common,
            Self::Show(one)
            | Self::Verify(one)
            | Self::Letters { one, .. }
            | Self::Jobs { one, .. }
            | Self::Run { one, .. }
            | Self::Pause { one, .. }
            | Self::Resume { one, .. }
            | Self::Delayed { one, .. }
            | Self::RunDelayed { one, .. }
            | Self::Bury { one, .. }
            | Self::Requeue { one, .. } => &one.common,
            Self::Limits { order, .. }
            | Self::Forget { order, .. }
            | Self::Seek { order, .. }
            | Self::Cancel { order, .. }
            | Self::Purge { order, .. }
            | Self::CancelDelayed { order, .. }
            | Self::Discard { order, .. }
            | Self::AcceptLoss(order) => &order.one.common,
        }
    }
}
