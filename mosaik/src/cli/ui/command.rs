//! The arguments of `mosaik ui` and `mosaik graph`, and their loops.

use std::{
    net::Ipv4Addr,
    sync::{Arc, Mutex},
    time::Duration,
};

use anyhow::Context as _;
use bytes::Bytes;
use clap::{Args, Subcommand, ValueEnum};
use mosaik_base::rt;
use serde_json::json;
use tokio::net::TcpListener;

use super::{flow::Flow, notation, server, tracker::Tracker, view::Viewer};
use crate::{
    cli::{
        args::SurveyOptions,
        node,
        output::{note, print},
        peers,
        roster::take_goodbyes,
        signal::{End, Interrupt},
        watcher::{self, Watcher},
    },
    insight::http,
    network::Network,
};

/// The time from the start of one survey to the start of the next.
const INTERVAL: Duration = Duration::from_secs(1);

const UI_EXAMPLES: &str = "\
Examples:
  mosaik ui --network my-app                 print the page's address, and serve until stopped
  mosaik ui --network my-app --port 7700     the same address after every start
  ssh -t -L 7700:127.0.0.1:7700 HOST mosaik ui --network my-app --port 7700
                                             watch from another machine

Exit codes:
  0    stopped by Ctrl-C or SIGTERM
  1    failed at run time
  2    invalid arguments";

const GRAPH_EXAMPLES: &str = "\
Examples:
  mosaik graph | dot -Tsvg > flow.svg        draw the flow with Graphviz
  mosaik graph --format mermaid              for a Markdown file
  mosaik graph --json | jq '.edges[] | select(.missing)'
                                             the edges that should exist and do not

Exit codes:
  0    success
  1    no node was found, or another failure at run time
  2    invalid arguments
  130  interrupted by Ctrl-C or SIGTERM";

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum Command {
    /// Serve a live picture of the network, as a web page on this machine
    #[command(after_help = UI_EXAMPLES)]
    Ui(Ui),
    /// Print the flow of data between the programs, as DOT or Mermaid
    #[command(after_help = GRAPH_EXAMPLES)]
    Graph(Graph),
}

#[derive(Debug, Args)]
pub(in crate::cli) struct Ui {
    /// Port of the page on 127.0.0.1; any free port unless given
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// Print the page's address as a JSON object
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    survey: SurveyOptions,
    #[command(flatten)]
    watcher: Watcher,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct Graph {
    /// Notation to print
    #[arg(long, value_enum, default_value_t = Format::Dot)]
    format: Format,
    /// Print one JSON object with `boxes` and `edges`; the `from` and `to` of an edge are indices into `boxes`
    #[arg(long, conflicts_with = "format")]
    json: bool,
    #[command(flatten)]
    survey: SurveyOptions,
    #[command(flatten)]
    watcher: Watcher,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Dot,
    Mermaid,
}

impl Command {
    pub(in crate::cli) fn verbosity(&self) -> u8 {
        match self {
            Self::Ui(args) => args.watcher.verbosity(),
            Self::Graph(args) => args.watcher.verbosity(),
        }
    }

    pub(in crate::cli) async fn run(self, interrupt: &Interrupt) -> anyhow::Result<End> {
        match self {
            Self::Ui(args) => {
                let builder = args.watcher.builder()?;
                let served = node::with(builder, interrupt, |network| async move {
                    ui(&network, &args).await
                });
                // A signal is the regular end of a server.
                Box::pin(served).await.map(|_| End::Done)
            }
            Self::Graph(args) => {
                let builder = args.watcher.builder()?;
                let printed = watcher::with(builder, interrupt, async |network| {
                    graph(network, &args).await
                });
                Box::pin(printed).await
            }
        }
    }
}

async fn ui(network: &Network, args: &Ui) -> anyhow::Result<End> {
    let port = args.port.unwrap_or(0);
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await;
    let listener = listener.with_context(|| format!("cannot listen on 127.0.0.1:{port}"))?;
    let url = format!("http://{}/", listener.local_addr()?);
    print([match args.json {
        true => json!({ "url": url }).to_string(),
        false => url,
    }])?;
    note("open this address in a browser; Ctrl-C stops the page");

    let view = Arc::new(Mutex::new(Bytes::from_static(b"null")));
    let latest = view.clone();
    let serving = http::serve(listener, move |request| {
        let response = server::answer(&request, rt::lock(&latest).clone());
        Box::pin(std::future::ready(response))
    });
    tokio::select! {
        biased;
        failed = refresh(network, &view, args.survey.answer_time()) => failed,
        _ = serving => anyhow::bail!("the page's server has stopped"),
    }
}

/// Replaces `view` after each survey. Runs also while no browser asks, so that the timeline has no gaps.
async fn refresh(network: &Network, view: &Mutex<Bytes>, limit: Duration) -> anyhow::Result<End> {
    peers::settled(network).await;
    let mut viewer = Viewer::default();
    let mut events = network.discovery().events();
    loop {
        let next = rt::now() + INTERVAL;
        let survey = watcher::survey(network, limit).await;
        let goodbyes = take_goodbyes(network, &mut events, &survey);
        let json;
        (json, viewer) =
            rt::blocking(move || (viewer.render(survey, &goodbyes, rt::unix_millis()), viewer))
                .await;
        *rt::lock(view) = json?.into();
        rt::sleep_until(next).await;
    }
}

async fn graph(network: &Network, args: &Graph) -> anyhow::Result<End> {
    peers::settled(network).await;
    let limit = args.survey.answer_time();
    // Rates need two surveys.
    let mut tracker = Tracker::default();
    let next = rt::now() + INTERVAL;
    tracker.update(&mut watcher::survey(network, limit).await);
    rt::sleep_until(next).await;
    let mut survey = watcher::survey(network, limit).await;
    tracker.update(&mut survey);
    anyhow::ensure!(
        !survey.nodes.is_empty(),
        "no node was found\n{}",
        network.explain()
    );
    let flow = Flow::new(&survey, &tracker, &survey.problems());
    print([match args.format {
        _ if args.json => serde_json::to_string(&flow)?,
        Format::Dot => notation::dot(&flow),
        Format::Mermaid => notation::mermaid(&flow),
    }])?;
    Ok(End::Done)
}
