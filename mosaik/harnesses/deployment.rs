//! The harness of `mosaik schema diff`.

use mosaik_base::{fuzz::harness, wire};
use mosaik_groups::machine::fuzz::deployments;

use crate::ProgramSchemas;

harness!("schemas", deployment, deployments);

/// Compares the saved schemas of two programs.
fn deployment(bytes: &[u8]) -> Option<()> {
    let [old, new]: [ProgramSchemas; 2] = wire::decode(bytes).ok()?;
    let read = ProgramSchemas::decode(&old.encode()).unwrap();
    drop((read.diff(&new).to_string(), new.diff(&read).to_string()));
    Some(())
}
