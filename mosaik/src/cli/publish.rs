//! `mosaik pub`: publishes lines of standard input and checks their delivery.

use std::{cell::Cell, collections::VecDeque, fmt, pin::pin, time::Duration};

use anyhow::{Context as _, anyhow, bail, ensure};
use mosaik_base::rt::{self, Instant};
use mosaik_net::declare::EncodedMessage;
use mosaik_streams::{Condition, Producer, SendError, TrySendError};
use serde::Serialize;

use super::{
    args::Publish,
    delivery::Delivery,
    input::Lines,
    node,
    output::{note, printable},
    signal::{End, Interrupt},
    topic::unless_durable,
    typed::{any_consumer, unless_typed},
};
use crate::{
    dynamic::{self, Batch, Client, Input},
    network::Network,
};

/// How often delivery is checked while idle.
const TICK: Duration = Duration::from_millis(100);
/// How long to wait for consumers before printing diagnostics.
const PATIENCE: Duration = Duration::from_secs(2);

pub(super) async fn run(args: Publish, interrupt: &Interrupt) -> anyhow::Result<End> {
    let builder = node::builder(&args.network.name, &args.node, 0)?;
    node::with(builder, interrupt, |network| async move {
        let volatile =
            async |has_begun: &Cell<bool>| Box::pin(volatile(&network, &args, has_begun)).await;
        let Publish { topic, durable, .. } = &args;
        if durable.is_given() || unless_durable(&network, topic, volatile).await?.is_none() {
            ensure!(
                !args.bytes && args.consumers == 1,
                "`--bytes` and `--consumers` do not apply to a durable topic"
            );
            let publisher = durable
                .open(&network, topic, args.wait, args.timeout)
                .await?;
            durable.store(publisher, args.encoding).await?;
        }
        Ok(End::Done)
    })
    .await
}

async fn volatile(network: &Network, args: &Publish, has_begun: &Cell<bool>) -> anyhow::Result<()> {
    let topic = &args.topic;
    // Together with `mosaik sub`, this command is a pipe, which must lose no line.
    network.streams().await_all_consumers();
    if args.bytes {
        let producer = network.streams().topic::<Vec<u8>>(topic).produce();
        let mut publisher = Publisher::new(network, args, producer);
        return publisher
            .publish(args, Lines::of_bytes, unchanged, has_begun)
            .await;
    }
    let lines = || Lines::of_text(args.encoding);
    let text = async {
        any_consumer(network, topic).await;
        let producer = network.streams().topic::<String>(topic).produce();
        let mut publisher = Publisher::new(network, args, producer);
        publisher.publish(args, lines, unchanged, has_begun).await
    };
    let Some(consumed) = unless_typed(network, topic, Box::pin(text), has_begun).await? else {
        return Ok(());
    };
    let client = Client::new(network).timeout(args.timeout);
    let typed = client.publisher_of(topic, consumed).await?;
    let mut publisher = Publisher::new(network, args, typed.producer.clone());
    let convert = async |lines| encoded(&typed, lines).await;
    publisher.publish(args, lines, convert, has_begun).await
}

/// The messages of some lines, and the failure of the next line. A line without a value is `None`.
type Converted<T> = (Vec<Option<T>>, Option<dynamic::Error>);

async fn unchanged<T>(lines: Vec<T>) -> Converted<T> {
    (lines.into_iter().map(Some).collect(), None)
}

/// A blank line holds no value.
async fn encoded(publisher: &dynamic::Publisher, lines: Vec<String>) -> Converted<EncodedMessage> {
    let values = lines.iter().filter(|line| !line.trim().is_empty());
    let inputs: Vec<_> = values.map(Input::json).collect();
    let Batch { datums, failure } = publisher.prepare(&inputs).await;
    let mut datums = datums.into_iter();
    let converted = lines.iter().map_while(|line| match line.trim().is_empty() {
        true => Some(None),
        false => datums.next().map(Some),
    });
    (converted.collect(), failure)
}

/// The skipped lines, by which the numbers of lines and messages differ.
#[derive(Default)]
struct Blanks {
    /// For each such line, the number of messages before it.
    recent: VecDeque<u64>,
    forgotten: u64,
}

impl Blanks {
    /// Both are numbered from one.
    fn line_of(&self, message: u64) -> u64 {
        message + self.forgotten + self.recent.partition_point(|before| *before < message) as u64
    }

    fn forget(&mut self, settled: u64) {
        while self
            .recent
            .pop_front_if(|before| *before <= settled)
            .is_some()
        {
            self.forgotten += 1;
        }
    }
}

/// Publishes lines as messages of type `T`.
struct Publisher<'a, T> {
    network: &'a Network,
    producer: Producer<T>,
    /// Enough consumers are connected.
    enough: Condition,
    needed: usize,
    timeout: Duration,
    sent: u64,
    blanks: Blanks,
    delivery: Delivery,
}

impl<'a, T> Publisher<'a, T>
where
    T: Serialize + Send + 'static,
{
    fn new(network: &'a Network, args: &Publish, producer: Producer<T>) -> Self {
        let enough = producer.when().subscribed().at_least(args.consumers);
        Self {
            network,
            producer,
            enough,
            needed: args.consumers,
            timeout: args.timeout,
            sent: 0,
            blanks: Blanks::default(),
            delivery: Delivery::new(args.consumers),
        }
    }

    /// Publishes the lines, which are read once there are consumers.
    async fn publish<L: AsRef<[u8]> + Send + 'static>(
        &mut self,
        args: &Publish,
        lines: impl FnOnce() -> Lines<L>,
        convert: impl AsyncFn(Vec<L>) -> Converted<T>,
        has_begun: &Cell<bool>,
    ) -> anyhow::Result<()> {
        self.first_consumers(args).await?;
        has_begun.set(true);
        let mut lines = lines();
        let failure = loop {
            let batch = tokio::select! {
                biased;
                () = rt::sleep(TICK) => {
                    self.settle();
                    continue;
                }
                batch = lines.next() => batch,
            };
            match batch {
                Ok(Some(batch)) => {
                    let (messages, failure) = convert(batch).await;
                    self.send(messages).await?;
                    if let Some(failure) = failure {
                        let line = self.blanks.line_of(self.sent + 1);
                        break Some(anyhow!("line {line}: {}", printable(&failure.to_string())));
                    }
                }
                Ok(None) => break None,
                Err(error) => break Some(error),
            }
        };
        let arrived = self.finish().await;
        match failure {
            // Earlier lines are still flushed, but the input error came first and takes precedence.
            Some(failure) => Err(failure),
            None => arrived,
        }
    }

    async fn first_consumers(&mut self, args: &Publish) -> anyhow::Result<()> {
        let what = match self.needed {
            1 => format!("a consumer of `{}`", args.topic),
            needed => format!("{needed} consumers of `{}`", args.topic),
        };
        let enough = node::wait(self.network, &what, self.enough.clone());
        let Some(limit) = args.wait else {
            enough.await;
            return Ok(());
        };
        let waited = rt::timeout(limit, enough).await;
        waited.map_err(|_| anyhow!("{what} did not connect within {limit:?}"))
    }

    async fn send(&mut self, batch: Vec<Option<T>>) -> anyhow::Result<()> {
        for line in batch {
            let Some(line) = line else {
                self.blanks.recent.push_back(self.sent);
                continue;
            };
            if !self.enough.holds() {
                self.until("for another consumer", self.enough.clone())
                    .await?;
            }
            match self.producer.try_send(line) {
                Ok(()) => self.sent += 1,
                Err(TrySendError::Full(line) | TrySendError::Offline(line)) => {
                    let producer = self.producer.clone();
                    let sending = producer.send(line);
                    let sent = self.until("for consumers to read more", sending).await?;
                    self.sent(sent)?;
                }
                Err(TrySendError::Failed(error)) => self.sent(Err(error))?,
                Err(error) => anyhow::bail!("{error}"),
            }
        }
        // A line counts as lost if its consumer is killed before the acknowledgement.
        self.producer.request_acks();
        self.settle();
        // Sending may never wait, so let other tasks run.
        tokio::task::consume_budget().await;
        Ok(())
    }

    fn sent(&mut self, sent: Result<(), SendError>) -> anyhow::Result<()> {
        let line = self.blanks.line_of(self.sent + 1);
        sent.with_context(|| format!("line {line} cannot be sent"))?;
        self.sent += 1;
        Ok(())
    }

    /// Waits until all sent lines have arrived.
    async fn finish(&mut self) -> anyhow::Result<()> {
        let producer = self.producer.clone();
        match self.until("for delivery", producer.flush()).await? {
            // `settle` below reports the undelivered lines.
            Ok(()) | Err(SendError::Undelivered(_)) => {}
            Err(error) => return Err(error).context("the lines cannot be delivered"),
        }
        self.settle();
        let sent = self.sent;
        let lost = self.delivery.lost();
        let open = sent - self.delivery.settled();
        if lost + open > 0 {
            bail!("{} of {sent} lines did not arrive", lost + open);
        }
        Ok(())
    }

    /// Awaits `future`. Fails if delivery makes no progress for `self.timeout`.
    async fn until<F: Future>(
        &mut self,
        what: impl fmt::Display,
        future: F,
    ) -> anyhow::Result<F::Output> {
        let mut future = pin!(future);
        let began = rt::now();
        let mut moved = rt::now();
        let mut mentioned = false;
        loop {
            tokio::select! {
                biased;
                output = &mut future => return Ok(output),
                () = rt::sleep(TICK) => {}
            }
            if self.settle() {
                moved = rt::now();
            }
            if since(moved) > self.timeout {
                bail!(self.given_up());
            }
            if !mentioned && since(moved) > PATIENCE && since(began) > PATIENCE {
                note(format_args!("waiting {what}\n{}", self.network.explain()));
                mentioned = true;
            }
        }
    }

    fn given_up(&self) -> String {
        let first = self.blanks.line_of(self.delivery.settled() + 1);
        let last = self.blanks.line_of(self.sent);
        let held = match last.checked_sub(first) {
            None => format!("line {first} was not sent"),
            Some(0) => format!("line {first} did not arrive"),
            Some(_) => format!("lines {first} to {last} did not arrive"),
        };
        let lost = match self.delivery.lost() {
            0 => String::new(),
            lost => format!(", nor did {lost} earlier line(s)"),
        };
        format!(
            "gave up after {:?} without progress: {held}{lost}",
            self.timeout
        )
    }

    /// Updates the delivery state and reports lost lines. Returns whether anything changed.
    fn settle(&mut self) -> bool {
        let before = self.delivery.settled();
        self.blanks.forget(before);
        if before == self.sent {
            return false;
        }
        let places = self.producer.places();
        for (first, last) in self.delivery.settle(self.sent, &places) {
            let [first, last] = [first, last].map(|message| self.blanks.line_of(message));
            note(format_args!(
                "lines {first} to {last} did not arrive: their consumer is gone"
            ));
        }
        self.delivery.settled() > before
    }
}

fn since(then: Instant) -> Duration {
    rt::now().duration_since(then)
}
