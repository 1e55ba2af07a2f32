//! Fuzzes JWTs, keys and address tickets.

#![no_main]

mosaik_fuzz::target!();
