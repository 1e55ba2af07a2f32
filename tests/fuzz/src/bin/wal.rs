//! Fuzzes the WAL.

#![no_main]

mosaik_fuzz::target!();
