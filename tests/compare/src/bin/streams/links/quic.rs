//! A reference: one bare QUIC stream per receiver. It uses iroh, as mosaik does.

use std::fs;

use anyhow::{Context as _, ensure};
use bytes::{Bytes, BytesMut};
use iroh::{
    Endpoint, EndpointAddr, RelayMode,
    endpoint::{QuicTransportConfig, RecvStream, SendStream, presets},
};
use tokio::io::AsyncReadExt as _;

use super::{
    Link,
    records::{ByteStream, Records, WINDOW},
};
use crate::setup::Setup;

const ALPN: &[u8] = b"mosaik/compare/bare";

pub(crate) async fn open(setup: &Setup) -> anyhow::Result<impl Link> {
    let endpoint = bind().await?;
    let addr_file = setup.dir.join("sender.json");
    let mut streams = vec![];
    if setup.is_sender {
        let socket = endpoint.bound_sockets().pop().context("no socket")?;
        let addr = EndpointAddr::new(endpoint.id()).with_ip_addr(socket);
        fs::write(addr_file, serde_json::to_vec(&addr)?)?;
        setup.report_listening();
        for _ in 0..setup.receivers {
            let incoming = endpoint.accept().await.context("the endpoint closed")?;
            streams.push(incoming.await?.accept_bi().await?);
        }
    } else {
        let addr: EndpointAddr = serde_json::from_slice(&fs::read(addr_file)?)?;
        streams.push(endpoint.connect(addr, ALPN).await?.open_bi().await?);
    }
    let streams = streams.into_iter().map(|(send, recv)| QuicStream {
        send,
        recv,
        _endpoint: endpoint.clone(),
    });
    Ok(Records::new(streams.collect()))
}

async fn bind() -> anyhow::Result<Endpoint> {
    let config = QuicTransportConfig::builder().stream_receive_window(WINDOW.into());
    Ok(Endpoint::builder(presets::Minimal)
        .relay_mode(RelayMode::Disabled)
        .clear_address_lookup()
        .clear_ip_transports()
        .bind_addr("127.0.0.1:0")?
        .alpns(vec![ALPN.to_vec()])
        .transport_config(config.build())
        .bind()
        .await?)
}

struct QuicStream {
    send: SendStream,
    recv: RecvStream,
    _endpoint: Endpoint,
}

impl ByteStream for QuicStream {
    async fn write(&mut self, batch: Bytes) -> anyhow::Result<()> {
        Ok(self.send.write_chunk(batch).await?)
    }

    async fn read(&mut self, buffer: &mut BytesMut) -> anyhow::Result<()> {
        ensure!(self.recv.read_buf(buffer).await? > 0, "the stream ended");
        Ok(())
    }
}
