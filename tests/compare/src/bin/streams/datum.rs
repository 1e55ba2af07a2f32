//! The message type that all systems carry.

use anyhow::ensure;
use bytes::Bytes;
use postcard::ser_flavors::Size;
use serde::{Deserialize, Serialize};

/// A payload or a control message. Sequence numbers are arrays, so that their size is fixed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Datum {
    /// A sequence number and padding: 32 bytes that need no allocation.
    Small([u8; 8], [u8; 23]),
    /// A sequence number and padding of any size.
    Large([u8; 8], Bytes),
    /// 32 bytes that the receiver sends back.
    Echo([u8; 31]),
    /// Ends a load. Each receiver answers with `Count`.
    End,
    /// The number of datums received in a load. A receiver also sends zero when it is ready.
    Count(u64),
}

impl Datum {
    /// Returns a payload whose encoding has exactly `size` bytes.
    pub(crate) fn of_size(size: usize) -> anyhow::Result<Self> {
        let datum = if size == 32 {
            Self::Small([0; 8], [7; 23])
        } else {
            // The variant, the number and the padding's length.
            let header = 1 + 8 + if size < 16 * 1024 { 2 } else { 3 };
            Self::Large([0; 8], vec![7; size - header].into())
        };
        ensure!(datum.encode()?.len() == size, "no datum has {size} bytes");
        Ok(datum)
    }

    /// Returns a copy with the given sequence number. Large copies share their padding.
    pub(crate) fn numbered(&self, number: u64) -> Self {
        let mut datum = self.clone();
        if let Self::Small(field, _) | Self::Large(field, _) = &mut datum {
            *field = number.to_le_bytes();
        }
        datum
    }

    /// Encodes with a single allocation, for systems that take one buffer per message.
    pub(crate) fn encode(&self) -> postcard::Result<Vec<u8>> {
        let size = postcard::serialize_with_flavor(self, Size::default())?;
        postcard::to_io(self, Vec::with_capacity(size))
    }
}
