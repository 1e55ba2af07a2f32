//! The child process: a member, a client, or the client of an etcd server that it starts.

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    sync::mpsc,
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval},
};

use crate::{
    measure::{self, Load},
    peers::{self, Member, System},
    retry::{DEADLINE, retry},
    seat::{CLIENT, Hosted, Seat},
};

/// The first argument of a child. The second is its `Seat` as JSON.
pub(crate) const CHILD: &str = "--child";
/// Interval between the writes that probe for a new leader.
const PROBE: Duration = Duration::from_millis(5);

/// A request from the parent, one per line. Requests are handled sequentially.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Writes with `callers` concurrent callers for `span`.
    Write { callers: usize, span: Duration },
    /// Reads with `callers` concurrent callers for `span`.
    Read {
        callers: usize,
        span: Duration,
        /// The balance that every read must return.
        expected: u64,
    },
    /// Reads once.
    Balance,
    /// Asks whether this member is the leader.
    Leads,
    /// Asks whether this member has quiesced.
    Quiesced,
    /// Starts writes periodically, without waiting for earlier writes, until one is acknowledged.
    Probe,
}

/// A reply to the parent, one per line.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Reply {
    /// The first reply, sent as soon as the process is ready.
    Online {
        /// The member's process id.
        process: u32,
    },
    /// The reply to `Write` and `Read`.
    Load(Load),
    Balance(u64),
    Leads(bool),
    Quiesced(bool),
    /// The reply to `Probe`.
    Acknowledged {
        /// The number of writes started. At least one was acknowledged.
        begun: u64,
    },
    /// The reply to any request that fails.
    Failed(String),
}

/// Runs a member until standard input closes, then exits the process.
pub(crate) async fn run(args: Vec<String>) -> anyhow::Result<()> {
    let (requests, inbox) = mpsc::channel(1);
    let ended = tokio::select! {
        biased;
        ended = listen(requests) => ended,
        ended = serve(&args, inbox) => ended,
    };
    if let Err(error) = &ended {
        send_reply(&Reply::Failed(format!("{error:#}")))?;
    }
    // Returning would wait for the compared systems' threads, some of which never end.
    std::process::exit(ended.is_err().into());
}

/// Forwards the parent's requests until standard input closes.
async fn listen(requests: mpsc::Sender<Request>) -> anyhow::Result<()> {
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        requests.send(serde_json::from_str(&line)?).await?;
    }
    Ok(())
}

async fn serve(args: &[String], inbox: mpsc::Receiver<Request>) -> anyhow::Result<()> {
    let [seat] = args else {
        anyhow::bail!("a child has one seat: {args:?}");
    };
    let seat: Seat = serde_json::from_str(seat)?;
    match seat.system {
        System::Mosaik | System::InMemory => Box::pin(serve_mosaik(&seat, inbox)).await,
        #[cfg(feature = "bare")]
        System::Bare if seat.number == CLIENT => {
            answer_requests(peers::BareClient::start(&seat).await?, inbox).await
        }
        #[cfg(feature = "bare")]
        System::Bare => {
            let serving = peers::listen_bare(&seat).await?;
            tokio::select! {
                ended = serving => ended,
                ended = stand_by(inbox) => ended,
            }
        }
        #[cfg(feature = "etcd")]
        System::Etcd => {
            let (_server, member) = peers::Etcd::start(&seat).await?;
            answer(member, inbox).await
        }
        #[cfg(feature = "hiqlite")]
        System::Hiqlite => answer(peers::Hiqlite::start(&seat).await?, inbox).await,
        #[cfg(not(all(feature = "bare", feature = "etcd", feature = "hiqlite")))]
        other => anyhow::bail!("{} is not built in", other.name()),
    }
}

async fn serve_mosaik(seat: &Seat, inbox: mpsc::Receiver<Request>) -> anyhow::Result<()> {
    let is_client = seat.number == CLIENT;
    match seat.hosted {
        Hosted::OneGroup if is_client => {
            answer(peers::MosaikClient::start(seat).await?, inbox).await
        }
        Hosted::OneGroup => answer(peers::Mosaik::start(seat).await?, inbox).await,
        Hosted::Keys(keys) if is_client => {
            let network = peers::start_node(seat).await?;
            answer(peers::Shards::create(&network, keys).await?, inbox).await
        }
        Hosted::Keys(_) => {
            let network = peers::start_node(seat).await?;
            peers::host_keys(&network).await?;
            stand_by(inbox).await
        }
        Hosted::Nothing => {
            let _network = peers::start_node(seat).await?;
            stand_by(inbox).await
        }
    }
}

/// Reports that this process is online, and then waits. Such a process makes no calls of its own.
async fn stand_by(mut inbox: mpsc::Receiver<Request>) -> anyhow::Result<()> {
    send_reply(&Reply::Online {
        process: std::process::id(),
    })?;
    match inbox.recv().await {
        Some(request) => anyhow::bail!("this process has no callers for {request:?}"),
        None => Ok(()),
    }
}

/// Waits until reads succeed, and then answers the parent's requests.
async fn answer(member: impl Member, inbox: mpsc::Receiver<Request>) -> anyhow::Result<()> {
    retry(|| member.read()).await.context("not online")?;
    answer_requests(member, inbox).await
}

async fn answer_requests(
    member: impl Member,
    mut inbox: mpsc::Receiver<Request>,
) -> anyhow::Result<()> {
    let member = Arc::new(member);
    send_reply(&Reply::Online {
        process: member.process(),
    })?;
    while let Some(request) = inbox.recv().await {
        let reply = handle(&member, request).await;
        send_reply(&reply.unwrap_or_else(|error| Reply::Failed(format!("{error:#}"))))?;
    }
    Ok(())
}

async fn handle<M: Member>(member: &Arc<M>, request: Request) -> anyhow::Result<Reply> {
    let here = member.clone();
    Ok(match request {
        Request::Write { callers, span } => {
            let write = move |caller: usize| {
                let here = here.clone();
                async move { here.write(caller).await }
            };
            Reply::Load(measure::load(callers, span, write).await?)
        }
        Request::Read {
            callers,
            span,
            expected,
        } => {
            let read = move |_: usize| {
                let here = here.clone();
                async move {
                    let balance = here.read().await?;
                    ensure!(balance == expected, "read {balance}, not {expected}");
                    Ok(())
                }
            };
            Reply::Load(measure::load(callers, span, read).await?)
        }
        Request::Balance => Reply::Balance(member.read().await?),
        Request::Leads => Reply::Leads(member.leads().await?),
        Request::Quiesced => Reply::Quiesced(member.is_quiesced()),
        Request::Probe => Reply::Acknowledged {
            begun: probe(member).await?,
        },
    })
}

/// Starts writes until one is acknowledged, and returns the number started.
///
/// A call that was in flight when the leader died may hang, in some systems until it times out. New
/// calls show when the cluster is available again.
async fn probe<M: Member>(member: &Arc<M>) -> anyhow::Result<u64> {
    let deadline = Instant::now() + DEADLINE;
    let mut ticks = interval(PROBE);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut calls = JoinSet::new();
    let mut begun = 0;
    loop {
        tokio::select! {
            biased;
            Some(ended) = calls.join_next() => match ended? {
                Ok(()) => return Ok(begun),
                Err(error) if Instant::now() > deadline => {
                    return Err(error).context("no write was acknowledged");
                }
                // A later write may succeed.
                Err(_) => {}
            },
            _ = ticks.tick() => {
                let member = member.clone();
                calls.spawn(async move { member.write(0).await });
                begun += 1;
            }
        }
    }
}

fn send_reply(reply: &Reply) -> anyhow::Result<()> {
    // Start a new line, in case a library has printed a partial line.
    println!("\n{}", serde_json::to_string(reply)?);
    Ok(())
}
