//! Durable topics and queues, under faults and across deployments.

mod campaign;
mod deployment;
mod disks;
mod failover;
mod health;
mod idle;
mod jobs;
mod levels;
mod log_size;
mod marks;
mod members;
mod overlap;
mod queues;
mod readers;
mod reading;
mod retention;
mod shortage;
mod slow_links;
mod spilling;
mod store;
