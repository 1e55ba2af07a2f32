//! Acts for one group on one node.
//!
//! One task: it does what [founding](crate::groups::proto::founding) wants done, runs or follows the replica, carries out
//! what the [roster](crate::groups::proto::membership) plans while this member leads, and tells the handles how it goes.

mod catch_up;
mod charter_request;
mod clock;
mod describe;
mod leave;
mod membership;
mod quiesce;
mod quorum_contact;
mod recover;
mod replica_events;
mod run;
mod running;
mod split_brain;
mod timing;
mod types;
mod versions;

pub(crate) use run::{Driver, Ending, MakeMachine, Parts, Stop};
