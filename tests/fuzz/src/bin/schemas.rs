//! Fuzzes schemas, and data that are read by them.

#![no_main]

mosaik_fuzz::target!();
