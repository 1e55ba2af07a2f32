//! Fuzzes messages between peers, and the records of streams.

#![no_main]

mosaik_fuzz::target!();
