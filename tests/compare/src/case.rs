//! The rows of the table, with their names and units.

use std::time::Duration;

/// A measurement, printed as one row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Case {
    /// Time from launch until all three members answer reads.
    Start,
    /// Latency of sequential writes from a client process.
    ClientP50,
    ClientP99,
    /// Write rate of 64 callers in a client process.
    ClientMany,
    /// Write rate of 1,024 callers in a client process.
    ClientVeryMany,
    /// Latency of sequential linearizable reads from a client process.
    ClientReadP50,
    /// Linearizable read rate of 64 callers in a client process.
    ClientReadMany,
    /// Time from `kill -9` of the leader to a client's next acknowledged write.
    ClientFailOver,
    /// Latency of sequential writes through the leader.
    LeaderP50,
    LeaderP99,
    /// Latency of sequential writes through a follower.
    FollowerP50,
    FollowerP99,
    /// Write rate of 64 callers through the leader.
    LeaderMany,
    /// Write rate of 64 callers through a follower.
    FollowerMany,
    /// Write rate of 1,024 callers through the leader.
    LeaderVeryMany,
    /// Write rate of 1,024 callers through a follower.
    FollowerVeryMany,
    /// Latency of sequential linearizable reads.
    ReadP50,
    /// Linearizable read rate of 64 callers.
    ReadMany,
    /// Time from `kill -9` of the leader to a follower's next acknowledged write.
    FailOver,
    /// Resident memory of three idle members.
    Memory,
    /// Like `Memory`, but without file mappings.
    AnonymousMemory,
    /// Processor time of the members and the client for a command, with 100 callers on one key.
    OneKeyCost,
    OneKeyRate,
    /// The same with a key for each caller.
    ManyKeysCost,
    ManyKeysRate,
    /// Processor time of three idle members.
    IdleGroup,
    /// The same for three nodes without a group.
    IdleNodes,
    IdleRatio,
    /// A client's wait after `kill -9` of a quiesced leader, over several kills.
    IdleKillMean,
    IdleKillWorst,
    /// The longest call of 64 callers whose leader gets `kill -9`, over several kills.
    BusyKillMean,
    BusyKillWorst,
}

impl Case {
    /// All rows, in the order in which they are printed.
    pub(crate) const ALL: [Self; 32] = [
        Self::Start,
        Self::ClientP50,
        Self::ClientP99,
        Self::ClientMany,
        Self::ClientVeryMany,
        Self::ClientReadP50,
        Self::ClientReadMany,
        Self::ClientFailOver,
        Self::LeaderP50,
        Self::LeaderP99,
        Self::FollowerP50,
        Self::FollowerP99,
        Self::LeaderMany,
        Self::FollowerMany,
        Self::LeaderVeryMany,
        Self::FollowerVeryMany,
        Self::ReadP50,
        Self::ReadMany,
        Self::FailOver,
        Self::Memory,
        Self::AnonymousMemory,
        Self::OneKeyCost,
        Self::OneKeyRate,
        Self::ManyKeysCost,
        Self::ManyKeysRate,
        Self::IdleGroup,
        Self::IdleNodes,
        Self::IdleRatio,
        Self::IdleKillMean,
        Self::IdleKillWorst,
        Self::BusyKillMean,
        Self::BusyKillWorst,
    ];

    /// The name on the command line and in the output for scripts.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::ClientP50 => "write-client-p50",
            Self::ClientP99 => "write-client-p99",
            Self::ClientMany => "write-client-64",
            Self::ClientVeryMany => "write-client-1024",
            Self::ClientReadP50 => "read-client-p50",
            Self::ClientReadMany => "read-client-64",
            Self::ClientFailOver => "kill-client",
            Self::LeaderP50 => "write-leader-p50",
            Self::LeaderP99 => "write-leader-p99",
            Self::FollowerP50 => "write-follower-p50",
            Self::FollowerP99 => "write-follower-p99",
            Self::LeaderMany => "write-leader-64",
            Self::FollowerMany => "write-follower-64",
            Self::LeaderVeryMany => "write-leader-1024",
            Self::FollowerVeryMany => "write-follower-1024",
            Self::ReadP50 => "read-follower-p50",
            Self::ReadMany => "read-follower-64",
            Self::FailOver => "kill-follower",
            Self::Memory => "memory-resident",
            Self::AnonymousMemory => "memory-anonymous",
            Self::OneKeyCost => "keyed-1-cpu",
            Self::OneKeyRate => "keyed-1-rate",
            Self::ManyKeysCost => "keyed-100-cpu",
            Self::ManyKeysRate => "keyed-100-rate",
            Self::IdleGroup => "idle-group",
            Self::IdleNodes => "idle-nodes",
            Self::IdleRatio => "idle-ratio",
            Self::IdleKillMean => "kill-idle-mean",
            Self::IdleKillWorst => "kill-idle-worst",
            Self::BusyKillMean => "kill-busy-mean",
            Self::BusyKillWorst => "kill-busy-worst",
        }
    }

    /// Whether `words` is the name of this row, or the first words of that name.
    pub(crate) fn is_selected_by(self, words: &str) -> bool {
        let rest = self.name().strip_prefix(words);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
    }

    /// The title in the table, and the unit.
    pub(crate) fn describe(self) -> (&'static str, Unit) {
        match self {
            Self::Start => ("start -> all online", Unit::Time),
            Self::ClientP50 => ("one write after another, client, p50", Unit::Time),
            Self::ClientP99 => ("one write after another, client, p99", Unit::Time),
            Self::ClientMany => ("64 in flight, client", Unit::Rate),
            Self::ClientVeryMany => ("1,024 in flight, client", Unit::Rate),
            Self::ClientReadP50 => ("linearizable read, client, p50", Unit::Time),
            Self::ClientReadMany => ("linearizable read, client, 64 readers", Unit::Rate),
            Self::ClientFailOver => ("kill -9 of the leader -> client writes", Unit::Time),
            Self::LeaderP50 => ("one write after another, leader, p50", Unit::Time),
            Self::LeaderP99 => ("one write after another, leader, p99", Unit::Time),
            Self::FollowerP50 => ("one write after another, follower, p50", Unit::Time),
            Self::FollowerP99 => ("one write after another, follower, p99", Unit::Time),
            Self::LeaderMany => ("64 in flight, leader", Unit::Rate),
            Self::FollowerMany => ("64 in flight, follower", Unit::Rate),
            Self::LeaderVeryMany => ("1,024 in flight, leader", Unit::Rate),
            Self::FollowerVeryMany => ("1,024 in flight, follower", Unit::Rate),
            Self::ReadP50 => ("linearizable read, follower, p50", Unit::Time),
            Self::ReadMany => ("linearizable read, follower, 64 readers", Unit::Rate),
            Self::FailOver => ("kill -9 of the leader -> follower writes", Unit::Time),
            Self::Memory => ("memory of the idle cluster, RSS", Unit::Size),
            Self::AnonymousMemory => ("memory of the idle cluster, anonymous", Unit::Size),
            Self::OneKeyCost => ("100 callers, 1 key, CPU per command", Unit::Time),
            Self::OneKeyRate => ("100 callers, 1 key", Unit::Rate),
            Self::ManyKeysCost => ("100 callers, 100 keys, CPU per command", Unit::Time),
            Self::ManyKeysRate => ("100 callers, 100 keys", Unit::Rate),
            Self::IdleGroup => ("idle with one group, CPU", Unit::Cores),
            Self::IdleNodes => ("idle without a group, CPU", Unit::Cores),
            Self::IdleRatio => ("idle, with a group / without", Unit::Ratio),
            Self::IdleKillMean => ("kill -9 of an idle leader, mean wait", Unit::Time),
            Self::IdleKillWorst => ("kill -9 of an idle leader, worst wait", Unit::Time),
            Self::BusyKillMean => ("kill -9 of a busy leader, mean wait", Unit::Time),
            Self::BusyKillWorst => ("kill -9 of a busy leader, worst wait", Unit::Time),
        }
    }
}

/// The unit of a row.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Unit {
    /// Seconds.
    Time,
    /// Calls per second.
    Rate,
    /// Bytes.
    Size,
    /// Seconds of processor time per second.
    Cores,
    Ratio,
}

impl Unit {
    /// The unit of the plain figure, for scripts.
    pub(crate) fn symbol(self) -> &'static str {
        match self {
            Self::Time => "s",
            Self::Rate => "1/s",
            Self::Size => "B",
            Self::Cores => "cores",
            Self::Ratio => "ratio",
        }
    }

    /// Formats a figure for people.
    pub(crate) fn show(self, figure: f64) -> String {
        match self {
            Self::Time => format!("{:.1?}", Duration::from_secs_f64(figure)),
            Self::Rate if figure >= 1e4 => format!("{:.0} k/s", figure / 1e3),
            Self::Rate => format!("{:.2} k/s", figure / 1e3),
            Self::Size => format!("{:.0} MiB", figure / 1024.0 / 1024.0),
            Self::Cores => format!("{:.1} ms/s", figure * 1e3),
            Self::Ratio => format!("{figure:.2}"),
        }
    }
}
