//! Batches over TLS. One byte acknowledges a batch, and a server's first byte says that it is ready.

use std::{io, net::SocketAddr, path::Path, sync::Arc};

use bytes::Bytes;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader},
    net::TcpStream,
};
use tokio_rustls::{
    TlsAcceptor, TlsConnector, TlsStream,
    rustls::{
        ClientConfig, RootCertStore, ServerConfig,
        pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    },
};

use crate::endpoint::{CERTIFICATE, KEY, provider};

/// The most bytes of one read. rustls itself reads 4 KiB at a time.
const BUFFER: usize = 128 * 1024;
/// The bytes of one command to a group.
const COMMAND: [u8; 100] = [7; 100];

pub(crate) type Connection = TlsStream<BufReader<TcpStream>>;

pub(crate) async fn connect(dir: &Path, addr: SocketAddr) -> anyhow::Result<Connection> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(dir.join(CERTIFICATE))?)?;
    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let socket = buffered(TcpStream::connect(addr).await?)?;
    let connecting = TlsConnector::from(Arc::new(config)).connect(addr.ip().into(), socket);
    let mut connection = Connection::from(connecting.await?);
    connection.read_u8().await?;
    Ok(connection)
}

pub(super) async fn accept(dir: &Path, socket: TcpStream) -> anyhow::Result<Connection> {
    let certificate = CertificateDer::from_pem_file(dir.join(CERTIFICATE))?;
    let key = PrivateKeyDer::from_pem_file(dir.join(KEY))?;
    let config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key)?;
    let accepting = TlsAcceptor::from(Arc::new(config)).accept(buffered(socket)?);
    Ok(accepting.await?.into())
}

fn buffered(socket: TcpStream) -> io::Result<BufReader<TcpStream>> {
    socket.set_nodelay(true)?;
    Ok(BufReader::with_capacity(BUFFER, socket))
}

/// Sends one command, and waits until a majority has synced it.
pub(crate) async fn command(connection: &mut Connection) -> io::Result<()> {
    write_batch(connection, &COMMAND).await?;
    connection.read_u8().await?;
    Ok(())
}

pub(crate) async fn write_batch(
    to: &mut (impl AsyncWrite + Unpin),
    batch: &[u8],
) -> io::Result<()> {
    // The length and the first bytes share a packet.
    let (first, rest) = batch.split_at(batch.len().min(4096));
    let len = u64::to_be_bytes(batch.len() as u64);
    to.write_all(&[&len, first].concat()).await?;
    to.write_all(rest).await?;
    to.flush().await
}

pub(super) async fn read_batch(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Bytes> {
    let len = from.read_u64().await?;
    let mut batch = Vec::with_capacity(len as usize);
    let mut body = from.take(len);
    while batch.len() < len as usize {
        if body.read_buf(&mut batch).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(batch.into())
}

pub(super) async fn acknowledge(to: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
    to.write_u8(0).await?;
    to.flush().await
}
