//! The measurements, one per row of the table.

use serde::{Deserialize, Serialize};

/// One measurement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Row {
    pub(crate) name: &'static str,
    pub(crate) receivers: usize,
    pub(crate) load: Load,
    /// Converts the load's figure to the unit in the name.
    pub(crate) scale: f64,
}

/// The traffic that the sender produces.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Load {
    /// Echoed datums. The figure is the median round trip in seconds.
    RoundTrip,
    /// Single datums at a low rate. The figure is the CPU seconds of all processes per datum.
    Paced,
    /// Datums of `size` bytes at full speed. The figure is the deliveries per second.
    Throughput { size: usize },
}

/// The light loads come first, so that freeing the buffers of a heavy load cannot disturb them.
pub(crate) const ROWS: &[Row] = &[
    Row {
        name: "round trip p50, µs",
        receivers: 1,
        load: Load::RoundTrip,
        scale: 1e6,
    },
    Row {
        name: "CPU per datum at 90/s, µs",
        receivers: 1,
        load: Load::Paced,
        scale: 1e6,
    },
    Row {
        name: "1 → 1, 32 B, k/s",
        receivers: 1,
        load: Load::Throughput { size: 32 },
        scale: 1e-3,
    },
    Row {
        name: "1 → 1, 1 KiB, k/s",
        receivers: 1,
        load: Load::Throughput { size: 1024 },
        scale: 1e-3,
    },
    Row {
        name: "1 → 1, 64 KiB, MB/s",
        receivers: 1,
        load: Load::Throughput { size: 65_536 },
        scale: 65_536.0 / 1e6,
    },
    Row {
        name: "1 → 8, 1 KiB, k/s in total",
        receivers: 8,
        load: Load::Throughput { size: 1024 },
        scale: 1e-3,
    },
];
