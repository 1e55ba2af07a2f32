//! A group for each key: its life, its hosts and its directory, under faults.

mod accounts;
mod balancing;
mod campaign;
mod deployment;
mod directory;
mod edits;
mod engines;
mod founding;
mod hosts;
mod leftovers;
mod life;
mod returning;
mod returns;
mod shortage;
mod tenants;
