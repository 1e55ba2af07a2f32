//! The part of AMQP 0-9-1 that one channel with one quorum queue needs, over TLS.

use std::{net::SocketAddr, path::Path, sync::Arc};

use anyhow::ensure;
use bytes::{Buf as _, BufMut as _, BytesMut};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{
        ClientConfig, RootCertStore,
        pki_types::{CertificateDer, pem::PemObject as _},
    },
};

/// The numbers of a class and of its method. An answer has the number after that of its request.
type Method = [u8; 4];
const START: Method = [0, 10, 0, 10];
const TUNE: Method = [0, 10, 0, 30];
const OPEN: Method = [0, 10, 0, 40];
const OPEN_CHANNEL: Method = [0, 20, 0, 10];
const DECLARE: Method = [0, 50, 0, 10];
const QOS: Method = [0, 60, 0, 10];
const CONSUME: Method = [0, 60, 0, 20];
const PUBLISH: Method = [0, 60, 0, 40];
const DELIVER: Method = [0, 60, 0, 60];
const ACK: Method = [0, 60, 0, 80];
const CONFIRM: Method = [0, 85, 0, 10];

/// The types of frames.
const METHOD: u8 = 1;
const HEADER: u8 = 2;
const BODY: u8 = 3;

/// A string begins with its length.
const QUEUE: &[u8] = b"\x06datums";
const QUORUM: &[u8] = b"\0\0\0\x18\x0cx-queue-typeS\0\0\0\x06quorum";
const LOGIN: &[u8] = b"\0\0\0\0\x05PLAIN\0\0\0\x0c\0guest\0guest\x05en_US";

/// Frames are gathered, and sent when the channel must wait for the server.
pub(super) struct Channel {
    socket: TlsStream<TcpStream>,
    number: u16,
    input: BytesMut,
    output: BytesMut,
}

impl Channel {
    /// Declares the durable queue, and asks for confirmations.
    pub(super) async fn open(addr: SocketAddr, certificate: &Path) -> anyhow::Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(certificate)?)?;
        #[expect(deprecated, reason = "`main` installs the default provider")]
        let config = ClientConfig::builder()
            .with_root_certificates(roots)
            .with_no_client_auth();
        let socket = TcpStream::connect(addr).await?;
        socket.set_nodelay(true)?;
        let socket = TlsConnector::from(Arc::new(config))
            .connect(addr.ip().into(), socket)
            .await?;
        let mut channel = Self {
            socket,
            number: 0,
            input: BytesMut::new(),
            output: b"AMQP\0\0\x09\x01"[..].into(),
        };
        channel.expect(START).await?;
        channel.put(METHOD, &[&answer(START), LOGIN]);
        // The server's limits are accepted, without heartbeats.
        let limits = channel.expect(TUNE).await?;
        channel.put(METHOD, &[&answer(TUNE), &limits[..6], &[0; 2]]);
        channel.call(OPEN, &[b"\x01/\0\0"]).await?;
        channel.number = 1;
        channel.call(OPEN_CHANNEL, &[&[0]]).await?;
        channel
            .call(DECLARE, &[&[0; 2], QUEUE, &[2], QUORUM])
            .await?;
        channel.call(CONFIRM, &[&[0]]).await?;
        Ok(channel)
    }

    pub(super) fn publish(&mut self, body: &[u8]) {
        const PERSISTENT: &[u8] = &[0x10, 0, 2];
        self.put(METHOD, &[&PUBLISH, &[0; 3], QUEUE, &[0]]);
        self.put(
            HEADER,
            &[
                &[0, 60, 0, 0],
                &(body.len() as u64).to_be_bytes(),
                PERSISTENT,
            ],
        );
        self.put(BODY, &[body]);
    }

    /// The number of a confirmed message, from 1, and whether all earlier messages are confirmed too.
    pub(super) async fn confirmation(&mut self) -> anyhow::Result<(u64, bool)> {
        let mut ack = self.expect(ACK).await?;
        Ok((ack.try_get_u64()?, ack.try_get_u8()? == 1))
    }

    pub(super) async fn consume(&mut self, prefetch: u16) -> anyhow::Result<()> {
        self.call(QOS, &[&[0; 4], &prefetch.to_be_bytes(), &[0]])
            .await?;
        self.call(CONSUME, &[&[0; 2], QUEUE, &[0; 6]]).await
    }

    /// The next message, which must fit one frame.
    pub(super) async fn delivery(&mut self) -> anyhow::Result<BytesMut> {
        self.expect(DELIVER).await?;
        let _header = self.frame().await?;
        self.frame().await
    }

    /// Acknowledges one delivery. They are numbered from 1.
    pub(super) fn ack(&mut self, number: u64) {
        self.put(METHOD, &[&ACK, &number.to_be_bytes(), &[0]]);
    }

    async fn call(&mut self, method: Method, arguments: &[&[u8]]) -> anyhow::Result<()> {
        self.put(METHOD, &[&method, &arguments.concat()]);
        self.expect(answer(method)).await.map(drop)
    }

    async fn expect(&mut self, method: Method) -> anyhow::Result<BytesMut> {
        let mut frame = self.frame().await?;
        ensure!(
            frame.starts_with(&method),
            "expected {method:?}, got {frame:?}"
        );
        Ok(frame.split_off(method.len()))
    }

    fn put(&mut self, kind: u8, parts: &[&[u8]]) {
        self.output.put_u8(kind);
        self.output.put_u16(self.number);
        self.output
            .put_u32(parts.iter().map(|it| it.len() as u32).sum());
        parts.iter().for_each(|it| self.output.put_slice(it));
        self.output.put_u8(0xce);
    }

    async fn frame(&mut self) -> anyhow::Result<BytesMut> {
        let len = self.take(7).await?.split_off(3).get_u32() as usize;
        Ok(self.take(len + 1).await?.split_to(len))
    }

    async fn take(&mut self, len: usize) -> anyhow::Result<BytesMut> {
        while self.input.len() < len {
            self.socket.write_all_buf(&mut self.output).await?;
            self.socket.flush().await?;
            self.input.reserve(64 << 10);
            ensure!(
                self.socket.read_buf(&mut self.input).await? > 0,
                "the server has closed"
            );
        }
        Ok(self.input.split_to(len))
    }
}

fn answer(request: Method) -> Method {
    (u32::from_be_bytes(request) + 1).to_be_bytes()
}
