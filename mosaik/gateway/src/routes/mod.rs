//! The routes below `/v1`. Each handler first checks the caller's lists.

mod groups;
mod leases;
mod router;
mod services;
mod stores;
mod topics;

pub(crate) use router::all;
