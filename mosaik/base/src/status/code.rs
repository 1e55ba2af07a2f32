//! The kinds of problems. A released code never changes.
//!
//! Add a new code at the end of the list, because programs can cast a code to its number.

use std::fmt;

use serde::{Deserialize, Serialize};

macro_rules! codes {
    ($($kind:ident $(($number:literal))? = $code:literal,)*) => {
        /// The kind of a [`Problem`](super::Problem). It prints as its stable code, which the book's "Problem codes" explains.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[non_exhaustive]
        pub enum Code {
            $(
                #[doc = concat!("The code `", $code, "`.")]
                #[serde(rename = $code)]
                $kind $(= $number)?,
            )*
            /// The reporting node sends no code, or a code of a later version.
            #[default]
            #[serde(other, rename = "unknown")]
            Unknown = 80,
        }

        impl fmt::Display for Code {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(match self {
                    $(Self::$kind => $code,)*
                    Self::Unknown => "unknown",
                })
            }
        }
    };
}

codes! {
    NodeSilent = "node_silent",
    NodeStarting = "node_starting",
    NodeStopping = "node_stopping",
    NodeDraining = "node_draining",
    NodeDrained = "node_drained",
    NodeApart = "node_apart",
    ConditionUnmet = "condition_unmet",
    AwaitsRestore = "awaits_restore",
    DoubtfulSetting = "doubtful_setting",
    NotAnnounced = "not_announced",
    HandleRefused = "handle_refused",
    RelayFailed = "relay_failed",
    TicketExpiry = "ticket_expiry",
    ValidatorExpiry = "validator_expiry",
    AttestationFailed = "attestation_failed",
    OperatorSecretDiffers = "operator_secret_differs",
    Shortage = "shortage",
    DiskFailed = "disk_failed",
    DiskNearlyFull = "disk_nearly_full",
    FileDamaged = "file_damaged",
    GroupOffline = "group_offline",
    GroupOpen = "group_open",
    NoQuorum = "no_quorum",
    MemberLags = "member_lags",
    GroupVanished = "group_vanished",
    LogUnjoined = "log_unjoined",
    FoundedTwice = "founded_twice",
    VoterMissing = "voter_missing",
    TooFewVoters = "too_few_voters",
    OptionsDiffer = "options_differ",
    AwaitsVote = "awaits_vote",
    ZoneCrowded = "zone_crowded",
    ClockWrong = "clock_wrong",
    ReplicasDiffer = "replicas_differ",
    ReplicasDiffered = "replicas_differed",
    CommandsLost = "commands_lost",
    VotersUnfenced = "voters_unfenced",
    // The number 37 is unused.
    SessionsFilling(38) = "sessions_filling",
    SnapshotFailed = "snapshot_failed",
    CloneSlow = "clone_slow",
    SwitchFailed = "switch_failed",
    TaskFailed = "task_failed",
    TimerLoop = "timer_loop",
    TimerPanicked = "timer_panicked",
    KeyPending = "key_pending",
    KeyUnhosted = "key_unhosted",
    KeyNotErased = "key_not_erased",
    KeySetAside = "key_set_aside",
    KeysForeign = "keys_foreign",
    MoreKeys = "more_keys",
    OutboxHeld = "outbox_held",
    OutboxLags = "outbox_lags",
    OutboxWaits = "outbox_waits",
    OutboxBlocked = "outbox_blocked",
    OutboxStuck = "outbox_stuck",
    OutboxDown = "outbox_down",
    OutboxFull = "outbox_full",
    MessagesDropped = "messages_dropped",
    TableFilling = "table_filling",
    NoCounterpart = "no_counterpart",
    ConsumerLags = "consumer_lags",
    NoWorker = "no_worker",
    JobsFail = "jobs_fail",
    JobsAbandoned = "jobs_abandoned",
    DeadLetters = "dead_letters",
    TopicFull = "topic_full",
    TopicThrottled = "topic_throttled",
    TopicKindsDiffer = "topic_kinds_differ",
    ReaderLags = "reader_lags",
    ReaderStalled = "reader_stalled",
    DatumsMissed = "datums_missed",
    SegmentsUnwritable = "segments_unwritable",
    SegmentsMissing = "segments_missing",
    SegmentsLost = "segments_lost",
    SegmentsForeign = "segments_foreign",
    NoServer = "no_server",
    ServerPaused = "server_paused",
    CallsFail = "calls_fail",
    ArgumentsUnknown = "arguments_unknown",
    // `Unknown` has the number 80.
    CallsRejected(81) = "calls_rejected",
    DatumsUndecodable = "datums_undecodable",
    JobsSuspected = "jobs_suspected",
    QueuePaused = "queue_paused",
    DelayedOverdue = "delayed_overdue",
    ProtocolDiffers = "protocol_differs",
    VotersInMemory = "voters_in_memory",
    GroupPaused = "group_paused",
}
