//! Quiescence: an idle group pauses Raft, and sends no heartbeats of its own. It still takes about 0.7 MiB.
//!
//! If a leader has been idle for a while and all members hold its whole log, it asks them to
//! quiesce. Each member pauses its Raft timers and confirms. Once all have confirmed, the leader
//! pauses its own timers and heartbeats. The leader's node then sends node heartbeats, shared by all
//! quiesced groups that it leads. Any event wakes the whole group: new work, a new term, or a member
//! that arrives, leaves or falls silent.
//!
//! Raft's safety does not depend on timers, so a bug here can only cost time. For liveness, no
//! member may stay quiesced without a leader that would wake it:
//!
//! - A follower quiesces only with the leader of its term, and only at the same last entry.
//! - A follower stays quiesced only while it receives heartbeats from the leader's node.
//! - A leader stays quiesced only while the nodes of all quiesced members acknowledge those heartbeats.
//! - Quiescence ends after `LONGEST` in any case. If nothing has happened, the group soon quiesces again.
//!
//! A woken follower resumes its timers only after the leader has had time to send a heartbeat.
//! Otherwise the follower would campaign against a healthy leader.
//!
//! On a node with many awake groups, a leader leaves out an absent minority. The heartbeats of all groups
//! of a dead node would otherwise load the survivors. The leader keeps counting the absence, and wakes
//! the group if the member returns or its eviction is due.
//!
//! The design follows CockroachDB's range quiescence.
//!
//! Gain in `bench groups`, row "100 groups, a command a second each": 0.47 cores with quiescing,
//! 0.92 cores without. Gain in `bench keyed`, row "the next 10 s, all five nodes": 0.62 cores if absent
//! members are left out, 1.5 cores if not.

mod machine;
#[cfg(test)]
mod tests;

pub(crate) use machine::{Event, Facts, Message, Output, Quiesce, Timing, Watch, millis};
