//! The simulator itself, and applications that run in it.

mod applications;
mod auction;
mod world;
