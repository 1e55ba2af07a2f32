//! One of the bare servers. Each connection has a log and segments of its own.

use std::{
    fs::File,
    io::{self, Write as _},
    net::SocketAddr,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use futures::future::try_join_all;
use tokio::{
    io::AsyncReadExt as _,
    net::{TcpListener, TcpStream},
    sync::mpsc::{self, Receiver, UnboundedSender},
    task::{JoinSet, spawn_blocking},
};

use super::connection::{Connection, accept, acknowledge, connect, read_batch, write_batch};

/// The log is a ring of this size, and is written before the run. So its syncs allocate no blocks.
const LOG_BYTES: u64 = 16 << 20;
/// A segment is synced after this number of bytes, as in mosaik.
const BYTES_PER_SYNC: usize = 512 << 10;
/// The most batches by which a replica or its segments may lag.
const BACKLOG: usize = 32;

/// Runs until a connection closes. The leader is given the addresses of its followers, and a follower is given none.
pub(crate) async fn serve(
    dir: &Path,
    listener: TcpListener,
    followers: &[SocketAddr],
) -> anyhow::Result<()> {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                connections.spawn(replicate(dir.to_owned(), followers.to_vec(), accepted?.0));
            }
            Some(ended) = connections.join_next() => if let Err(error) = ended? {
                // The servers are killed one after another.
                let is_closed = |error: &io::Error| {
                    matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset)
                };
                return error.downcast_ref().is_some_and(is_closed).then_some(()).ok_or(error);
            }
        }
    }
}

/// Stores the batches of one connection, and acknowledges each once a majority has it.
async fn replicate(
    dir: PathBuf,
    follower_addrs: Vec<SocketAddr>,
    socket: TcpStream,
) -> anyhow::Result<()> {
    let (mut reader, mut writer) = tokio::io::split(accept(&dir, socket).await?);
    // Replica 0 is the own log. A follower has no other replica.
    let (stored, mut reports) = mpsc::unbounded_channel();
    let (own, batches) = mpsc::channel(BACKLOG);
    let mut replicas = vec![own];
    let mut followers = Vec::new();
    for addr in follower_addrs {
        let follower = connect(&dir, addr).await?;
        let (sender, batches) = mpsc::channel(BACKLOG);
        followers.push(forward(follower, batches, replicas.len(), stored.clone()));
        replicas.push(sender);
    }
    let log = tempfile::tempfile_in(&dir)?;
    log.write_all_at(&vec![1; LOG_BYTES as usize], 0)?;
    log.sync_all()?;
    let segment = tempfile::tempfile_in(&dir)?;
    let (logged, unsegmented) = mpsc::channel(BACKLOG);
    let logging = spawn_blocking(move || write_log(&log, batches, &stored, &logged));
    let segmenting = spawn_blocking(move || write_segment(segment, unsegmented));
    acknowledge(&mut writer).await?;

    let receiving = async {
        loop {
            let batch = read_batch(&mut reader).await?;
            for replica in &replicas {
                replica.send(batch.clone()).await?;
            }
        }
    };
    let answering = async {
        let mut counts = vec![0_u64; replicas.len()];
        while let Some(replica) = reports.recv().await {
            counts[replica] += 1;
            let holders = counts.iter().filter(|count| **count >= counts[replica]);
            if holders.count() == counts.len() / 2 + 1 {
                acknowledge(&mut writer).await?;
            }
        }
        Ok(())
    };
    tokio::select! {
        ended = receiving => ended,
        ended = answering => ended,
        Err(error) = try_join_all(followers) => Err(error),
        ended = logging => ended?,
        ended = segmenting => Ok(ended??),
    }
}

async fn forward(
    follower: Connection,
    mut batches: Receiver<Bytes>,
    replica: usize,
    stored: UnboundedSender<usize>,
) -> anyhow::Result<()> {
    let (mut reader, mut writer) = tokio::io::split(follower);
    let sending = async {
        while let Some(batch) = batches.recv().await {
            write_batch(&mut writer, &batch).await?;
        }
        Ok(())
    };
    let reporting = async {
        loop {
            reader.read_u8().await?;
            stored.send(replica)?;
        }
    };
    tokio::select! {
        ended = sending => ended,
        ended = reporting => ended,
    }
}

/// All waiting batches share one sync.
fn write_log(
    log: &File,
    mut batches: Receiver<Bytes>,
    stored: &UnboundedSender<usize>,
    logged: &mpsc::Sender<Bytes>,
) -> anyhow::Result<()> {
    let mut next = 0;
    let mut waiting = Vec::new();
    while batches.blocking_recv_many(&mut waiting, BACKLOG) > 0 {
        for batch in &waiting {
            if next + batch.len() as u64 > LOG_BYTES {
                next = 0;
            }
            log.write_all_at(batch, next)?;
            next += batch.len() as u64;
        }
        log.sync_data()?;
        for batch in waiting.drain(..) {
            stored.send(0)?;
            logged.blocking_send(batch)?;
        }
    }
    Ok(())
}

fn write_segment(mut segment: File, mut batches: Receiver<Bytes>) -> io::Result<()> {
    let mut unsynced = Vec::new();
    while let Some(batch) = batches.blocking_recv() {
        unsynced.push(batch);
        if unsynced.iter().map(Bytes::len).sum::<usize>() >= BYTES_PER_SYNC {
            for batch in unsynced.drain(..) {
                segment.write_all(&batch)?;
            }
            segment.sync_data()?;
        }
    }
    Ok(())
}
