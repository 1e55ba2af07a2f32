//! Recordings of a group under faults. The tests of the two commands are in `commands/recording.rs`.

mod campaign;
