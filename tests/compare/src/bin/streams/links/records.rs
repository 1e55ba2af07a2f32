//! Batches of length-prefixed records, shared by both bare transports.

use std::collections::VecDeque;

use bytes::{Buf as _, Bytes, BytesMut};

use super::Link;
use crate::datum::Datum;

/// Bytes that may be in flight on one stream. mosaik uses the same window.
pub(super) const WINDOW: u32 = 2 * 1024 * 1024;
/// A batch is written when it has at least this number of bytes.
pub(super) const BATCH: usize = 64 * 1024;
/// Bytes of a record's length.
const PREFIX: usize = 4;

/// A reliable, bidirectional stream of bytes with flow control.
pub(super) trait ByteStream: Send {
    fn write(&mut self, batch: Bytes) -> impl Future<Output = anyhow::Result<()>> + Send;

    /// Appends at least one byte to `buffer`.
    fn read(&mut self, buffer: &mut BytesMut) -> impl Future<Output = anyhow::Result<()>> + Send;
}

/// Encodes each datum once and writes it to all streams. Reads one datum from each stream in turn.
pub(super) struct Records<S> {
    /// Each stream with its undecoded input.
    streams: Vec<(S, BytesMut)>,
    next_read: usize,
    batch: Vec<u8>,
    /// Written batches, oldest first, kept for reuse. The window bounds their number.
    written: VecDeque<Bytes>,
}

impl<S> Records<S> {
    pub(super) fn new(streams: Vec<S>) -> Self {
        let streams = streams.into_iter().map(|stream| (stream, BytesMut::new()));
        Self {
            streams: streams.collect(),
            next_read: 0,
            batch: vec![],
            written: VecDeque::new(),
        }
    }
}

impl<S: ByteStream> Link for Records<S> {
    async fn send(&mut self, datum: Datum) -> anyhow::Result<()> {
        let start = self.batch.len();
        self.batch.extend([0; PREFIX]);
        postcard::to_io(&datum, &mut self.batch)?;
        let length = u32::try_from(self.batch.len() - start - PREFIX)?;
        self.batch[start..start + PREFIX].copy_from_slice(&length.to_le_bytes());
        if self.batch.len() >= BATCH {
            self.flush().await?;
            // Lets the task of the connection send the batch. Without the yield, the 64 KiB row falls
            // from 662 to 364 MB/s over QUIC, and from 1,789 to 1,330 MB/s over TLS.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    async fn flush(&mut self) -> anyhow::Result<()> {
        let released = self.written.pop_front_if(|batch| batch.is_unique());
        let mut next = released.map(Vec::from).unwrap_or_default();
        next.clear();
        let batch = Bytes::from(std::mem::replace(&mut self.batch, next));
        for (stream, _) in &mut self.streams {
            stream.write(batch.clone()).await?;
        }
        self.written.push_back(batch);
        Ok(())
    }

    async fn recv(&mut self) -> anyhow::Result<Datum> {
        if self.next_read == self.streams.len() {
            self.next_read = 0;
        }
        let (stream, buffer) = &mut self.streams[self.next_read];
        self.next_read += 1;
        loop {
            if let Some((length, rest)) = buffer.split_first_chunk::<PREFIX>()
                && let Some(record) = rest.get(..u32::from_le_bytes(*length) as usize)
            {
                let datum = postcard::from_bytes(record)?;
                let used = PREFIX + record.len();
                buffer.advance(used);
                return Ok(datum);
            }
            buffer.reserve(2 * BATCH);
            stream.read(buffer).await?;
        }
    }
}
