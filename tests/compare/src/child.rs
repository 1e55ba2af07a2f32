//! The child process: an embedded member, a client of mosaik, or the client of an etcd server that it starts.

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    sync::mpsc,
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval, sleep},
};

use crate::{
    measure::{self, Load},
    peers::{self, Member, System},
    seat::{CLIENT, Seat},
};

/// The first argument of a child. The second is its `Seat` as JSON.
pub(crate) const CHILD: &str = "--child";
/// Far above what any step takes, even on a busy machine.
pub(crate) const DEADLINE: Duration = Duration::from_secs(30);
/// Delay before a failed read is retried during startup.
const RETRY: Duration = Duration::from_millis(5);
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
    /// Starts writes periodically, without waiting for earlier writes, until one is acknowledged.
    Probe,
}

/// A reply to the parent, one per line.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Reply {
    /// The first reply, sent as soon as reads succeed.
    Online {
        /// The member's process id.
        process: u32,
    },
    /// The reply to `Write` and `Read`.
    Load(Load),
    Balance(u64),
    Leads(bool),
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
        System::Mosaik | System::InMemory if seat.number == CLIENT => {
            answer(peers::MosaikClient::start(&seat).await?, inbox).await
        }
        System::Mosaik | System::InMemory => {
            answer(peers::Mosaik::start(&seat).await?, inbox).await
        }
        #[cfg(feature = "etcd")]
        System::Etcd => {
            let (_server, member) = peers::Etcd::start(&seat).await?;
            answer(member, inbox).await
        }
        #[cfg(feature = "hiqlite")]
        System::Hiqlite => answer(peers::Hiqlite::start(&seat).await?, inbox).await,
        #[cfg(not(all(feature = "etcd", feature = "hiqlite")))]
        other => anyhow::bail!("{} is not built in", other.name()),
    }
}

async fn answer(member: impl Member, mut inbox: mpsc::Receiver<Request>) -> anyhow::Result<()> {
    let member = Arc::new(member);
    online(&*member).await?;
    send_reply(&Reply::Online {
        process: member.process(),
    })?;
    while let Some(request) = inbox.recv().await {
        let reply = handle(&member, request).await;
        send_reply(&reply.unwrap_or_else(|error| Reply::Failed(format!("{error:#}"))))?;
    }
    Ok(())
}

/// Waits until reads are answered.
async fn online(member: &impl Member) -> anyhow::Result<()> {
    let deadline = Instant::now() + DEADLINE;
    loop {
        match member.read().await {
            Ok(_) => return Ok(()),
            Err(error) if Instant::now() > deadline => return Err(error.context("not online")),
            Err(_) => sleep(RETRY).await,
        }
    }
}

async fn handle<M: Member>(member: &Arc<M>, request: Request) -> anyhow::Result<Reply> {
    let here = member.clone();
    Ok(match request {
        Request::Write { callers, span } => {
            let write = move || {
                let here = here.clone();
                async move { here.write().await }
            };
            Reply::Load(measure::load(callers, span, write).await?)
        }
        Request::Read {
            callers,
            span,
            expected,
        } => {
            let read = move || {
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
                calls.spawn(async move { member.write().await });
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
