//! Fuzzes the status of a peer and the manifest of a backup.

#![no_main]

mosaik_fuzz::target!();
