//! Fuzzes exports, recordings, snapshots and saved events.

#![no_main]

mosaik_fuzz::target!();
