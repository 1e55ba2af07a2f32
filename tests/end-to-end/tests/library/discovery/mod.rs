//! Nodes that find each other on loopback.

mod dht;
