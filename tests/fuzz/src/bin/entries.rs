//! Fuzzes catalog entries, their pages, and log entries.

#![no_main]

mosaik_fuzz::target!();
