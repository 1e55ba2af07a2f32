//! The task that drives one group on one node.
//!
//! The driver executes the outputs of the [founding](crate::groups::proto::founding) protocol, and
//! runs Raft or follows another member's log. On the leader, it executes planned
//! [membership](crate::groups::proto::membership) changes. It also publishes the group's status to
//! the handles.

mod base_schema;
mod catch_up;
mod charter_request;
mod clock;
mod damaged_snapshot;
mod describe;
mod health;
mod health_state;
mod leave;
mod lost_commands;
mod membership;
mod power_cut;
mod quiesce;
mod quorum_contact;
mod recover;
mod repair;
mod replica_events;
mod roll_call;
mod run;
mod running;
mod save_state;
mod schema_survey;
mod split_brain;
mod stopped;
mod timing;
mod types;
mod upgrade;
mod upgrade_state;
mod versions;

pub(crate) use run::{Driver, DriverExit, DriverParts, MakeMachine, Stop};
