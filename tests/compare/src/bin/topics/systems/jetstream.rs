//! JetStream: a stream in files, used through its JSON interface. The client connects to the stream's leader.

use std::{net::SocketAddr, path::Path, time::Duration};

use anyhow::{Context as _, ensure};
use async_nats::{Client, ConnectOptions, Subscriber};
use bytes::Bytes;
use futures::StreamExt as _;
use serde_json::{Value, json};
use tokio::{
    process::Child,
    time::{sleep, timeout},
};

use crate::{
    endpoint::{self, CERTIFICATE, KEY},
    load::{Cluster, Datums, IN_FLIGHT, PREFETCH, check},
};

const STREAM: &str = "datums";
const ACKS: &str = "acks";
/// The ports of each server, for clients and for the other servers.
const PORTS: [(u16, u16); 3] = [(14001, 14101), (14002, 14102), (14003, 14103)];

pub(crate) struct JetStream {
    servers: Vec<Child>,
    client: Client,
    acks: Subscriber,
}

impl JetStream {
    /// With `syncs`, each server syncs a message before it acknowledges that message.
    pub(crate) async fn start(dir: &Path, syncs: bool) -> anyhow::Result<Self> {
        let (ip, certificate) = (endpoint::prepare(dir)?.ip(), dir.join(CERTIFICATE));
        let mut servers = Vec::new();
        for (port, route) in PORTS {
            let mut config = json!({
                "server_name": port.to_string(),
                "jetstream": { "store_dir": dir.join(port.to_string()) },
                "cluster": {
                    "name": "compare",
                    "listen": SocketAddr::new(ip, route),
                    "routes": PORTS.map(|it| format!("nats://{ip}:{}", it.1)),
                    "tls": { "cert_file": certificate, "key_file": dir.join(KEY), "ca_file": certificate },
                },
            });
            if syncs {
                config["jetstream"]["sync_interval"] = json!("always");
            }
            servers.push(endpoint::start_nats((ip, port).into(), dir, config).await?);
        }
        let connect = |port: u16| {
            let options = ConnectOptions::new()
                .require_tls(true)
                .add_root_certificates(certificate.clone());
            options.connect(format!("tls://{ip}:{port}"))
        };
        let client = connect(PORTS[0].0).await?;
        let config = json!({ "name": STREAM, "storage": "file", "num_replicas": 3 });
        // The request fails until the servers have elected a leader.
        let leader = loop {
            let created = ask(&client, format!("STREAM.CREATE.{STREAM}"), &config);
            if let Ok(Ok(stream)) = timeout(Duration::from_secs(1), created).await
                && let Some(leader) = stream["cluster"]["leader"].as_str()
            {
                break leader.parse()?;
            }
            sleep(Duration::from_millis(100)).await;
        };
        let client = connect(leader).await?;
        Ok(Self {
            servers,
            acks: client.subscribe(ACKS).await?,
            client,
        })
    }

    /// Reads as an ordered consumer does: the server pushes under flow control, and stores no position.
    pub(crate) async fn replay(&self, count: u64) -> anyhow::Result<()> {
        let mut messages = self.client.subscribe("replay").await?;
        let config = json!({ "stream_name": STREAM, "config": {
            "deliver_subject": "replay", "ack_policy": "none", "flow_control": true,
            "idle_heartbeat": 5_000_000_000_u64, "num_replicas": 1, "mem_storage": true,
        }});
        ask(&self.client, format!("CONSUMER.CREATE.{STREAM}"), &config).await?;
        let mut number = 0;
        while number < count {
            let message = messages.next().await.context("the client has closed")?;
            if message.status.is_none() {
                check(number, &message.payload)?;
                number += 1;
            } else if let Some(reply) = message.reply {
                self.client.publish(reply, Bytes::new()).await?;
            }
        }
        Ok(())
    }
}

impl Cluster for JetStream {
    fn servers(&mut self) -> &mut [Child] {
        &mut self.servers
    }

    async fn append(&mut self, datums: &mut Datums) -> anyhow::Result<()> {
        let mut open = 0;
        loop {
            while open < IN_FLIGHT
                && let Some(datum) = datums.next()
            {
                self.client.publish_with_reply(STREAM, ACKS, datum).await?;
                open += 1;
            }
            if open == 0 {
                return Ok(());
            }
            let ack = self.acks.next().await.context("the client has closed")?;
            ensure!(ack.payload.starts_with(br#"{"stream""#), "{ack:?}");
            open -= 1;
        }
    }

    async fn work(&mut self, count: u64) -> anyhow::Result<()> {
        let mut jobs = self.client.subscribe("jobs").await?;
        let config = json!({ "stream_name": STREAM, "config": {
            "durable_name": "workers", "ack_policy": "explicit", "max_ack_pending": PREFETCH,
        }});
        ask(
            &self.client,
            format!("CONSUMER.DURABLE.CREATE.{STREAM}.workers"),
            &config,
        )
        .await?;
        // One pull asks for all jobs, so only `max_ack_pending` holds the server back.
        let pull = format!("$JS.API.CONSUMER.MSG.NEXT.{STREAM}.workers");
        self.client
            .publish_with_reply(pull, "jobs", count.to_string().into())
            .await?;
        for number in 0..count {
            let job = jobs.next().await.context("the client has closed")?;
            check(number, &job.payload)?;
            self.client
                .publish(job.reply.context("no subject for the reply")?, Bytes::new())
                .await?;
        }
        Ok(())
    }
}

async fn ask(client: &Client, operation: String, request: &Value) -> anyhow::Result<Value> {
    let answer = client
        .request(format!("$JS.API.{operation}"), request.to_string().into())
        .await?;
    let answer: Value = serde_json::from_slice(&answer.payload)?;
    ensure!(answer["error"].is_null(), "{operation}: {answer}");
    Ok(answer)
}
