//! Fuzzes exports, snapshots and saved events.

#![no_main]

mosaik_fuzz::target!();
