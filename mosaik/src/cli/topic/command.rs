//! The subcommands of `mosaik topic`, with their arguments and help texts.

use std::time::Duration;

use anyhow::anyhow;
use clap::Args;

use super::{
    mend::{Chosen, Mender, NewLimits, Reader, Target},
    show,
};
use crate::{
    cli::{
        args::{parse_duration, raised_answer_time},
        keys::KeyOptions,
        node,
        peers::settled,
        readable::Readable,
        signal::{End, Interrupt},
        waiting::announced,
        watcher::Watcher,
    },
    network::Network,
    status::text::escaped_lines,
    topics::operator::{GROUP_PREFIX, Operator},
};

pub(in crate::cli) const EXAMPLES: &str = "\
Examples:
  mosaik topic list                            the durable topics, and their sizes
  mosaik topic show trades                     limits, consumers, shares, schemas and files
  mosaik topic limits trades --retain 30d      keep datums longer
  mosaik topic forget trades --consumer audit  stop keeping datums for a consumer
  mosaik topic seek trades audit --since 2h    let a consumer read two hours again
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
        readable: Readable,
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
        readable: Readable,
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
            if let Self::Letters { one, readable, .. }
            | Self::Discard {
                order: Order { one, .. },
                readable,
                ..
            } = self
                && readable.is_on
            {
                settled(&network).await;
                operator.description = readable.of_topic(&network, &one.topic).await;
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
            | Self::Bury { one, .. }
            | Self::Requeue { one, .. } => &one.common,
            Self::Limits { order, .. }
            | Self::Forget { order, .. }
            | Self::Seek { order, .. }
            | Self::Discard { order, .. }
            | Self::AcceptLoss(order) => &order.one.common,
        }
    }
}
