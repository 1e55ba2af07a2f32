//! The port, the certificate, the cryptography and the NATS server of one round. The programs in `bin` share this file.

use std::{
    fs,
    net::{SocketAddr, TcpListener},
    path::Path,
    process::Stdio,
    sync::Arc,
    time::Duration,
};

use anyhow::ensure;
use serde_json::{Value, json};
use tokio::{
    net::TcpStream,
    process::{Child, Command},
};
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};

/// The names of the files in the round's directory.
pub(crate) const CERTIFICATE: &str = "certificate.pem";
pub(crate) const KEY: &str = "key.pem";
pub(crate) const NATS: &str = "nats-server";

/// The cryptography of the TLS references.
pub(crate) fn provider() -> Arc<CryptoProvider> {
    #[expect(deprecated, reason = "all systems use the provider that mosaik uses")]
    ring::default_provider().into()
}

/// Picks a free port, and writes a self-signed certificate for its address.
pub(crate) fn prepare(dir: &Path) -> anyhow::Result<SocketAddr> {
    let addr = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let identity = rcgen::generate_simple_self_signed([addr.ip().to_string()])?;
    fs::write(dir.join(CERTIFICATE), identity.cert.pem())?;
    fs::write(dir.join(KEY), identity.signing_key.serialize_pem())?;
    Ok(addr)
}

/// Starts a server with TLS and the settings in the object `config`. Returns when the server accepts connections.
pub(crate) async fn start_nats(
    addr: SocketAddr,
    dir: &Path,
    mut config: Value,
) -> anyhow::Result<Child> {
    config["listen"] = json!(addr);
    config["tls"] = json!({ "cert_file": dir.join(CERTIFICATE), "key_file": dir.join(KEY) });
    let path = dir.join("nats.conf");
    fs::write(&path, serde_json::to_string_pretty(&config)?)?;
    let mut server = Command::new(NATS)
        .arg("--config")
        .arg(path)
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()?;
    while TcpStream::connect(addr).await.is_err() {
        ensure!(server.try_wait()?.is_none(), "{NATS} exited");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok(server)
}
