//! Durable topics and queues, under faults and across deployments.

mod campaign;
mod disks;
mod marks;
mod queues;
mod reading;
mod retention;
mod store;
