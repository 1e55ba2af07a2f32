//! The task that drives one group on one node.
//!
//! The driver executes the outputs of the [founding](crate::proto::founding) protocol, and
//! runs Raft or follows another member's log. On the leader, it executes planned
//! [membership](crate::proto::membership) changes. It also publishes the group's status to
//! the handles.
//!
//! Read [`run`] first. It holds the loop, and gives the order of the steps. [`host`] owns the log and the
//! replica, [`phase`] lists the states of that replica, [`deadline`] the times at which the loop wakes, and [`erase`]
//! the reasons to erase the log. Most other files hold one concern each.

mod arbiter;
mod assent;
mod catch_up;
mod data_loss;
mod deadline;
mod declarations;
mod describe;
mod erase;
mod founding;
mod goals;
mod health;
mod host;
mod inquiry;
mod leave;
mod membership;
mod memory;
mod orphan;
mod parts;
mod phase;
mod placement;
mod power_cut;
mod promotion;
mod quiesce;
mod quorum_contact;
mod recover;
mod repair;
mod replica_events;
mod restore;
mod retired;
mod rivals;
mod run;
mod running;
mod save_state;
mod start;
mod timing;
mod tokens;
mod types;

pub use parts::Stop;
pub(crate) use parts::{DriverExit, DriverParts, MakeMachine};
pub(crate) use run::Driver;
pub use save_state::{ExpiringState, expiring_states, rescue_copies};
pub(crate) use types::file::{may_have_run, stored_schemas};
