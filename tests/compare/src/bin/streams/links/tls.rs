//! A reference: one TCP connection with TLS 1.3 per receiver.
//!
//! Like QUIC, it pays the costs of multiplexing, although the loads use only one stream. A writer
//! task and a reader task own the connection. Each frame starts with a kind, a stream id and a byte
//! count. Data needs credit, which the peer returns when its application has read the data. The
//! reader task therefore never waits for a slow stream.

use std::{collections::HashMap, sync::Arc};

use anyhow::{Context as _, bail, ensure};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader, ReadHalf, WriteHalf},
    net::{TcpListener, TcpStream},
    sync::{Semaphore, mpsc},
};
use tokio_rustls::{
    TlsAcceptor, TlsConnector, TlsStream,
    rustls::{
        ClientConfig, RootCertStore, ServerConfig,
        pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
        version::TLS13,
    },
};

use super::{
    Link,
    records::{BATCH, ByteStream, Records, WINDOW},
};
use crate::{endpoint::provider, setup::Setup};

/// The kind of frame whose byte count is the length of its payload.
const DATA: u8 = 0;
/// The kind of frame whose byte count is new credit.
const CREDIT: u8 = 1;
/// Bytes of a frame's header.
const HEADER: usize = 9;
/// The largest payload in bytes. A batch of any load fits into one frame.
const MAX_PAYLOAD: usize = 2 * BATCH;
/// The number of frames that may wait for the writer task.
const WRITE_QUEUE: usize = 32;
/// Credit is returned after this number of bytes.
const CREDIT_STEP: u32 = WINDOW / 4;
const STREAM_ID: u32 = 0;

type Connection = TlsStream<BufReader<TcpStream>>;

pub(crate) async fn open(setup: &Setup) -> anyhow::Result<impl Link> {
    let certificate = CertificateDer::from_pem_file(setup.certificate())?;
    let mut streams = vec![];
    if setup.is_sender {
        let key = PrivateKeyDer::from_pem_file(setup.key())?;
        let config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])?
            .with_no_client_auth()
            .with_single_cert(vec![certificate], key)?;
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind(setup.addr).await?;
        setup.report_listening();
        for _ in 0..setup.receivers {
            let socket = prepare(listener.accept().await?.0)?;
            streams.push(Stream::start(acceptor.accept(socket).await?.into()));
        }
    } else {
        let mut roots = RootCertStore::empty();
        roots.add(certificate)?;
        let config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let connector = TlsConnector::from(Arc::new(config));
        let socket = prepare(TcpStream::connect(setup.addr).await?)?;
        let connection = connector.connect(setup.addr.ip().into(), socket).await?;
        streams.push(Stream::start(connection.into()));
    }
    Ok(Records::new(streams))
}

fn prepare(socket: TcpStream) -> anyhow::Result<BufReader<TcpStream>> {
    socket.set_nodelay(true)?;
    // rustls reads in small pieces. Without a buffer, each piece is a system call.
    Ok(BufReader::with_capacity(MAX_PAYLOAD, socket))
}

/// The application's end of a stream.
struct Stream {
    outgoing: mpsc::Sender<Frame>,
    /// The window bounds this queue, as long as the peer respects its credit.
    incoming: mpsc::UnboundedReceiver<Vec<u8>>,
    credit: Arc<Semaphore>,
    /// Bytes read since credit was last returned.
    consumed: u32,
}

/// The reader task's end of a stream.
struct Route {
    incoming: mpsc::UnboundedSender<Vec<u8>>,
    credit: Arc<Semaphore>,
}

struct Frame {
    kind: u8,
    stream: u32,
    count: u32,
    payload: Bytes,
}

impl Stream {
    fn start(mut connection: Connection) -> Self {
        // With the default limit of 64 KiB, a full frame takes two system calls.
        let limit = Some(2 * MAX_PAYLOAD);
        match &mut connection {
            TlsStream::Client(tls) => tls.get_mut().1.set_buffer_limit(limit),
            TlsStream::Server(tls) => tls.get_mut().1.set_buffer_limit(limit),
        }
        let (reader, writer) = tokio::io::split(connection);
        let (outgoing, frames) = mpsc::channel(WRITE_QUEUE);
        let (payloads, incoming) = mpsc::unbounded_channel();
        let credit = Arc::new(Semaphore::new(WINDOW as usize));
        let route = Route {
            incoming: payloads,
            credit: credit.clone(),
        };
        // If a task fails, its channel closes and the load fails.
        tokio::spawn(read_frames(reader, HashMap::from([(STREAM_ID, route)])));
        tokio::spawn(write_frames(writer, frames));
        Self {
            outgoing,
            incoming,
            credit,
            consumed: 0,
        }
    }

    async fn enqueue(&self, kind: u8, count: u32, payload: Bytes) -> anyhow::Result<()> {
        let frame = Frame {
            kind,
            stream: STREAM_ID,
            count,
            payload,
        };
        self.outgoing.send(frame).await.context("disconnected")
    }
}

impl ByteStream for Stream {
    async fn write(&mut self, batch: Bytes) -> anyhow::Result<()> {
        let count = u32::try_from(batch.len())?;
        self.credit.acquire_many(count).await?.forget();
        self.enqueue(DATA, count, batch).await
    }

    async fn read(&mut self, buffer: &mut BytesMut) -> anyhow::Result<()> {
        let payload = self.incoming.recv().await.context("disconnected")?;
        buffer.extend_from_slice(&payload);
        self.consumed += u32::try_from(payload.len())?;
        if self.consumed >= CREDIT_STEP {
            self.enqueue(CREDIT, self.consumed, Bytes::new()).await?;
            self.consumed = 0;
        }
        Ok(())
    }
}

async fn write_frames(
    mut writer: WriteHalf<Connection>,
    mut frames: mpsc::Receiver<Frame>,
) -> anyhow::Result<()> {
    let mut header = Vec::with_capacity(HEADER);
    while let Some(frame) = frames.recv().await {
        header.clear();
        header.put_u8(frame.kind);
        header.put_u32(frame.stream);
        header.put_u32(frame.count);
        let mut bytes = bytes::Buf::chain(header.as_slice(), frame.payload);
        writer.write_all_buf(&mut bytes).await?;
        writer.flush().await?;
    }
    Ok(())
}

async fn read_frames(
    mut reader: ReadHalf<Connection>,
    routes: HashMap<u32, Route>,
) -> anyhow::Result<()> {
    loop {
        let mut header = [0; HEADER];
        reader.read_exact(&mut header).await?;
        let mut header = header.as_slice();
        let kind = header.get_u8();
        let route = routes.get(&header.get_u32()).context("unknown stream")?;
        let count = header.get_u32() as usize;
        match kind {
            DATA => {
                ensure!(count <= MAX_PAYLOAD, "the frame is too large");
                let mut payload = vec![0; count];
                reader.read_exact(&mut payload).await?;
                route.incoming.send(payload)?;
            }
            CREDIT => route.credit.add_permits(count),
            _ => bail!("unknown kind of frame: {kind}"),
        }
    }
}
