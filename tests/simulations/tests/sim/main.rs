//! Networks in simulated worlds.

mod breaks;
mod changed_types;
mod charters;
mod clocks;
mod delivery;
mod discovery;
mod distance;
mod elections;
mod export;
mod forgotten;
mod groups;
mod import;
mod locks;
mod missed_datums;
mod one_way_partition;
mod online;
mod quiesce;
mod reasons;
mod recover;
mod rollback;
mod slow;
mod streams;
mod three_voters;
mod transfers;
mod ttl;
mod world;
