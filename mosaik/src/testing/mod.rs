//! Tests groups and stores without a node: no runtime, socket, disk or leader task.
//!
//! A [`Lab`] returns the handles that a node returns, and applies their commands with the code that a node runs. Time stands still
//! until the test advances it, and messages wait until the test delivers them.
//!
//! ```
//! use std::time::Duration;
//! use mosaik::{Ctx, testing::{Lab, Now}};
//!
//! #[mosaik::group(name = "kettle", event = String)]
//! #[derive(Default)]
//! struct Kettle;
//!
//! #[mosaik::group]
//! impl Kettle {
//!     #[command]
//!     fn heat(&mut self, ctx: &Ctx) {
//!         Self::timers(ctx).boil().after(Duration::from_secs(180));
//!     }
//!
//!     #[timer]
//!     fn boil(&mut self, ctx: &Ctx) {
//!         ctx.emit("tea".to_owned());
//!     }
//! }
//!
//! # fn main() -> anyhow::Result<()> {
//! let lab = Lab::new();
//! let kettle = lab.group::<Kettle>();
//! kettle.heat().now()?;
//! lab.advance(Duration::from_secs(180))?;
//! assert_eq!(lab.events(&kettle), ["tea"]);
//! lab.verify()?;
//! # Ok(())
//! # }
//! ```
//!
//! A [`Replay`] runs the calls that a real group has logged, so that you can rehearse a release on them.
//!
//! For elections, faults, services and leader tasks, use the simulator in `mosaik::sim`.

mod error;
mod lab;
mod now;
mod outboxes;
mod replay;
#[cfg(feature = "services")]
mod schemas;

pub use error::LabError;
pub use lab::{Lab, LabStore};
pub use now::Now;
pub use replay::Replay;

pub use crate::groups::recording::{Compared, Gap, ReplayError, ReplayReport, Unchecked};
