//! Fuzzes records in the DHT, on a LAN and in storage.

#![no_main]

mosaik_fuzz::target!();
