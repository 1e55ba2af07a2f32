//! `mosaik sub`: prints the messages of a topic, one per line.

use std::{cell::Cell, collections::BTreeSet, sync::Arc};

use anyhow::{bail, ensure};
use bytes::Bytes;
use data_encoding::HEXLOWER;
use futures::FutureExt as _;
use mosaik_base::{error_text::ErrorText, id::PeerId, rt, wire};
use mosaik_streams::{Consumer, Event, RecvError};
use serde_json::json;
use tokio::task::coop::unconstrained;
use tracing::info;

use super::{
    args::Subscribe,
    node,
    output::{Output, Reader, note},
    signal::{End, Interrupt},
    state_file::StateFile,
    topic::{subscribe::Commits, unless_durable},
};
use crate::{
    dynamic::{Client, Format, Formats},
    network::Network,
};

pub(super) async fn run(args: Subscribe, interrupt: &Interrupt) -> anyhow::Result<End> {
    let builder = node::builder(&args.network.name, &args.node, 0)?;
    let commits = &Commits::default();
    let work = |network: Network| async move {
        let Subscribe { topic, durable, .. } = &args;
        let volatile =
            async |has_begun: &Cell<bool>| print(&network, &args, interrupt, has_begun).await;
        if !durable.is_given()
            && let Some(end) = unless_durable(&network, topic, volatile).await?
        {
            return Ok(end);
        }
        ensure!(
            !args.bytes && args.history.is_none() && args.state.is_none(),
            "`--bytes`, `--history` and `--state` do not apply to a durable topic; see `--since` and `--name`"
        );
        let subscriber = durable.open(&network, topic, &args.keys).await?;
        let has_keys = !args.keys.is_empty();
        durable
            .print(subscriber, args.count, has_keys, commits)
            .await?;
        Ok(End::Done)
    };
    node::with_cleanup(builder, interrupt, work, commits.finish()).await
}

async fn print(
    network: &Network,
    args: &Subscribe,
    interrupt: &Interrupt,
    has_begun: &Cell<bool>,
) -> anyhow::Result<End> {
    if args.count == Some(0) {
        return Ok(End::Done);
    }
    let mut printer = Printer {
        formats: Formats::follow(&Client::new(network).readable(true), &args.topic),
        current: None,
        unreadable: BTreeSet::new(),
        json: args.json,
        bytes: args.bytes,
        out: Output::new(),
        state: args.state.as_deref().map(StateFile::open).transpose()?,
    };
    let mut consumer = consume(network, args, printer.state.as_ref())?;
    let what = format!("a producer of `{}`", args.topic);
    // A producer can come, deliver and leave before this task runs again. Its events stay.
    let mut first = node::wait(network, what, consumer.next_event()).await;
    let mut left = args.count;
    while left != Some(0) && !interrupt.is_raised() {
        let due = printer.state.as_ref().map(StateFile::due);
        if due.is_some_and(|due| due <= rt::now()) {
            if printer.save(&consumer)? == Reader::Gone {
                return Ok(End::Done);
            }
            continue;
        }
        // No other task runs on this thread, so draining without yielding starves none.
        let ready = first.take().map(Some);
        let ready = ready.or_else(|| unconstrained(consumer.next_event()).now_or_never());
        let event = match (ready, due) {
            (Some(event), _) => event,
            (None, _) if printer.flush(&consumer)? == Reader::Gone => return Ok(End::Done),
            (None, None) => consumer.next_event().await,
            (None, Some(due)) => match rt::timeout_at(due, consumer.next_event()).await {
                Ok(event) => event,
                Err(_) => continue,
            },
        };
        let Some(event) = event else {
            bail!("the node was shut down");
        };
        if let Event::Datum(message) = event {
            has_begun.set(true);
            if printer.datum(&consumer, &message).await? == Reader::Gone {
                return Ok(End::Done);
            }
            left = left.map(|left| left - 1);
        } else {
            printer.event(event);
        }
    }
    // Nothing more is printed, so a closed pipe is not an error.
    let _ = printer.save(&consumer)?;
    Ok(if left == Some(0) {
        End::Done
    } else {
        End::Interrupted
    })
}

fn consume(
    network: &Network,
    args: &Subscribe,
    state: Option<&StateFile>,
) -> anyhow::Result<Consumer<Bytes>> {
    let mut builder = network
        .streams()
        .topic::<Bytes>(&args.topic)
        .raw_builder()
        .history(args.history.unwrap_or(usize::MAX));
    if !args.keys.is_empty() {
        builder = builder.keys(&args.keys);
    }
    // A slow terminal or a forgotten pager must not hold up a producer.
    builder = match args.passive {
        true => builder.passive(),
        false => builder.unawaited(),
    };
    if let Some(state) = state {
        builder = builder.resume(state.position().clone());
    }
    let consumer = builder.build_raw();
    match consumer.closed() {
        RecvError::Refused(reason) => bail!(reason),
        _ => Ok(consumer),
    }
}

/// Prints messages in the format of their producer.
struct Printer {
    formats: Formats,
    /// The producer of the last message.
    current: Option<(PeerId, Arc<Format>)>,
    /// Producers for which a decoding warning was already printed.
    unreadable: BTreeSet<PeerId>,
    json: bool,
    bytes: bool,
    out: Output,
    state: Option<StateFile>,
}

impl Printer {
    /// The position advances only over messages that were written out.
    fn flush(&mut self, consumer: &Consumer<Bytes>) -> anyhow::Result<Reader> {
        let reader = self.out.flush()?;
        if reader == Reader::There
            && let Some(state) = &mut self.state
        {
            state.set(consumer.position());
        }
        Ok(reader)
    }

    fn save(&mut self, consumer: &Consumer<Bytes>) -> anyhow::Result<Reader> {
        let reader = self.flush(consumer)?;
        self.state.iter_mut().try_for_each(StateFile::save)?;
        Ok(reader)
    }

    async fn datum(&mut self, consumer: &Consumer<Bytes>, datum: &[u8]) -> anyhow::Result<Reader> {
        let Some(peer) = consumer.origin() else {
            bail!("a message without a producer");
        };
        let format = match &self.current {
            Some((current, format)) if *current == peer => format.clone(),
            _ => self.formats.of(peer).await,
        };
        let reason = match self.print_decoded(&format, datum)? {
            Ok(reader) => {
                self.current = Some((peer, format));
                return Ok(reader);
            }
            Err(reason) => reason,
        };
        self.current = Some((peer, format));
        if self.unreadable.insert(peer) {
            let peer = peer.short();
            note(format_args!(
                "cannot decode the messages of {peer}: {reason}"
            ));
        }
        let line = json!({ "undecoded": HEXLOWER.encode(datum) });
        self.out.line(line.to_string().as_bytes())
    }

    /// Decodes and prints a message. The inner error is the reason why decoding failed.
    fn print_decoded(
        &mut self,
        format: &Format,
        message: &[u8],
    ) -> anyhow::Result<Result<Reader, ErrorText>> {
        if self.bytes && format.is_bytes() {
            return match wire::decode::<&[u8]>(message) {
                Ok(bytes) => self.out.verbatim(bytes).map(Ok),
                Err(error) => Ok(Err(ErrorText::of(error))),
            };
        }
        if matches!(format, Format::Text) && !self.json {
            return match wire::decode::<&str>(message) {
                Ok(text) => self.out.verbatim(text.as_bytes()).map(Ok),
                Err(error) => Ok(Err(ErrorText::of(error))),
            };
        }
        match format.to_json(message) {
            Ok(value) => self.out.line(value.as_str().as_bytes()).map(Ok),
            Err(reason) => Ok(Err(reason)),
        }
    }

    fn event(&mut self, event: Event<Bytes>) {
        match event {
            Event::Lagged { producer, missed } => {
                let producer = producer.short();
                note(format_args!("missed {missed} messages of {producer}"));
            }
            Event::Joined(peer) => {
                info!(peer = %peer.short(), "producer joined");
                // The peer may now run a different program.
                self.current = None;
                self.unreadable.remove(&peer);
            }
            Event::Left(peer) => {
                info!(peer = %peer.short(), "producer left");
                self.unreadable.remove(&peer);
            }
            Event::Fenced { producer, dropped } => note(format_args!(
                "dropped {dropped} messages of {}, which is no longer the leader",
                producer.short()
            )),
            Event::Restarted(peer) => note(format_args!(
                "{} has restarted; messages may be missing",
                peer.short()
            )),
            // The library warns about an incomplete history.
            _ => {}
        }
    }
}
