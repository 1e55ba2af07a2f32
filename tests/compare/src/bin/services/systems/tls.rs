//! The reference: a ping-pong of 32 bytes over TLS 1.3. The caller itself writes and reads the socket.

use std::sync::Arc;

use bytes::Bytes;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    sync::Mutex,
};
use tokio_rustls::{
    TlsAcceptor, TlsConnector,
    client::TlsStream,
    rustls::{
        ClientConfig, RootCertStore, ServerConfig,
        pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    },
};

use crate::{
    endpoint::provider,
    load::{self, Ask},
    setup::Setup,
};

pub(crate) async fn serve(setup: &Setup, stopped: impl Future<Output = ()>) -> anyhow::Result<()> {
    let chain = vec![CertificateDer::from_pem_file(setup.certificate())?];
    let config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth();
    let config = config.with_single_cert(chain, PrivateKeyDer::from_pem_file(setup.key())?)?;
    let listener = TcpListener::bind(setup.addr).await?;
    tokio::spawn(async move {
        let (socket, _) = listener.accept().await?;
        socket.set_nodelay(true)?;
        let (mut stream, mut request) = (
            TlsAcceptor::from(Arc::new(config)).accept(socket).await?,
            [0; 32],
        );
        while stream.read_exact(&mut request).await.is_ok() {
            stream.write_all(&load::answer(&request)).await?;
            stream.flush().await?;
        }
        anyhow::Ok(())
    });
    stopped.await;
    Ok(())
}

pub(crate) async fn connect(setup: &Setup) -> anyhow::Result<impl Ask> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(setup.certificate())?)?;
    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let socket = TcpStream::connect(setup.addr).await?;
    socket.set_nodelay(true)?;
    let stream = TlsConnector::from(Arc::new(config)).connect(setup.addr.ip().into(), socket);
    Ok(Arc::new(Mutex::new(stream.await?)))
}

impl Ask for Arc<Mutex<TlsStream<TcpStream>>> {
    async fn ask(&self, request: Bytes) -> anyhow::Result<Bytes> {
        let (mut stream, mut answer) = (self.lock().await, vec![0; 32]);
        stream.write_all(&request).await?;
        stream.flush().await?;
        stream.read_exact(&mut answer).await?;
        Ok(answer.into())
    }
}
