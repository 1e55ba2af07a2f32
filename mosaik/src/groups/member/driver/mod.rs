//! The task that drives one group on one node.
//!
//! The driver executes the outputs of the [founding](crate::groups::proto::founding) protocol, and
//! runs Raft or follows another member's log. On the leader, it executes planned
//! [membership](crate::groups::proto::membership) changes. It also publishes the group's status to
//! the handles.

mod arbiter;
mod catch_up;
mod clock;
mod damaged_snapshot;
mod data_loss;
mod describe;
mod health;
mod health_state;
mod leave;
mod membership;
mod power_cut;
mod quiesce;
mod quorum_contact;
mod recover;
mod repair;
mod replica_events;
mod rivals;
mod roll_call;
mod run;
mod running;
mod save_state;
mod stopped;
mod timing;
mod types;

pub(crate) use run::{Driver, DriverExit, DriverParts, MakeMachine, Stop};
