//! The leader tasks of a group with outboxes: one for each outbox, and one for upkeep and reports.
//!
//! Normally, the leadership moves to another voter if a leader task keeps failing. These tasks retry by themselves
//! instead of failing, so the outage of a receiver or of an effect causes no change of leader.
//!
//! `plan` lists and starts the tasks, and is the file to read first.
//!
//! # The life of a message
//!
//! Paths are below `outbox`, which enters its group through `groups/machine/layer.rs` and `groups/api/layer_task.rs`.
//!
//! 1. `hooks.rs` binds the declared fields before each command, and `Outbox::send` gives the message a position
//!    (`state/position.rs`). Only the leader enforces limits, by rejecting commands. A replica never does.
//! 2. On the leader, `tasks/link.rs` asks for the receiver's position, and delivers the batch that follows it. The link
//!    waits if the sender doesn't know that position.
//! 3. The receiver applies the batch only if the batch follows its position (`state/inbox.rs`), and responds with its
//!    position either way.
//! 4. Once a majority of the receiver's voters have applied the messages, a fenced command drops them on the sender
//!    (`control.rs`).
//!
//! For an effect, `tasks/effects.rs` takes the place of steps 2 to 4. For links to and from keys, read `tasks/lanes.rs`
//! and `tasks/returns.rs`.

mod attempts;
mod audit;
mod effects;
mod histories;
mod lanes;
mod link;
pub(super) mod plan;
mod report;
mod returns;
mod setbacks;
mod turn;
mod upkeep;
