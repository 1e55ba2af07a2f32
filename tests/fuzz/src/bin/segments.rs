//! Fuzzes the segment files of durable topics.

#![no_main]

mosaik_fuzz::target!();
