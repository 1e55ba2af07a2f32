//! The loads and their checks, which are the same code for all systems.

use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use tokio::time::{interval, sleep};

use crate::{cpu::CpuTime, datum::Datum, links::Link};

/// The unmeasured load that lets buffers and congestion windows grow.
const WARM_UP: Duration = Duration::from_millis(200);
/// The sending time of a throughput measurement.
const SPAN: Duration = Duration::from_secs(1);
/// Bytes sent between two readings of the clock.
const CLOCK_STRIDE: usize = 64 * 1024;
/// The number of round trips. One starts every millisecond.
const ROUND_TRIPS: usize = 600;
/// The pause before the paced load. A process searches for peers more often in its first seconds.
const SETTLE: Duration = Duration::from_secs(3);
/// Datums per second in the paced load.
const PACED_RATE: u32 = 90;
/// The number of datums in the paced load.
const PACED_DATUMS: u64 = 180;

/// Runs a receiver until the process is killed, or a datum is out of sequence.
pub(crate) async fn receive(link: &mut impl Link) -> anyhow::Result<()> {
    let mut count = 0;
    send_now(link, Datum::Count(count)).await?;
    loop {
        match link.recv().await? {
            Datum::Small(number, _) | Datum::Large(number, _) => {
                let number = u64::from_le_bytes(number);
                ensure!(number == count, "received datum {number}, expected {count}");
                count += 1;
            }
            echo @ Datum::Echo(_) => send_now(link, echo).await?,
            Datum::End => send_now(link, Datum::Count(std::mem::take(&mut count))).await?,
            Datum::Count(_) => bail!("received another receiver's count"),
        }
    }
}

/// Returns the median round trip in seconds.
pub(crate) async fn round_trip(link: &mut impl Link) -> anyhow::Result<f64> {
    let mut trips = Vec::with_capacity(ROUND_TRIPS);
    let mut ticks = interval(Duration::from_millis(1));
    for mark in (0..=u8::MAX).cycle().take(ROUND_TRIPS) {
        ticks.tick().await;
        let echo = Datum::Echo([mark; 31]);
        let started = Instant::now();
        send_now(link, echo.clone()).await?;
        ensure!(link.recv().await? == echo, "received the wrong echo");
        trips.push(started.elapsed());
    }
    trips.sort();
    Ok(trips[ROUND_TRIPS / 2].as_secs_f64())
}

/// Returns the CPU seconds of all `processes` per datum, including the timer and background work.
pub(crate) async fn paced(link: &mut impl Link, processes: &[u32]) -> anyhow::Result<f64> {
    let datum = Datum::of_size(32)?;
    sleep(SETTLE).await;
    let mut ticks = interval(Duration::from_secs(1) / PACED_RATE);
    let before = CpuTime::read(processes)?;
    for number in 0..PACED_DATUMS {
        ticks.tick().await;
        send_now(link, datum.numbered(number)).await?;
    }
    send_now(link, Datum::End).await?;
    check_counts(link, 1, PACED_DATUMS).await?;
    Ok(CpuTime::read(processes)?.since(&before).as_secs_f64() / PACED_DATUMS as f64)
}

/// Returns the deliveries per second. The clock stops when the last receiver confirms its count.
pub(crate) async fn throughput(
    link: &mut impl Link,
    size: usize,
    receivers: usize,
) -> anyhow::Result<f64> {
    let datum = Datum::of_size(size)?;
    let mut rate = 0.0;
    for span in [WARM_UP, SPAN] {
        let started = Instant::now();
        let mut sent = 0;
        while started.elapsed() < span {
            for _ in 0..CLOCK_STRIDE.div_ceil(size) {
                link.send(datum.numbered(sent)).await?;
                sent += 1;
            }
        }
        send_now(link, Datum::End).await?;
        check_counts(link, receivers, sent).await?;
        rate = sent as f64 * receivers as f64 / started.elapsed().as_secs_f64();
    }
    Ok(rate)
}

/// Waits until every receiver has confirmed `sent` datums.
pub(crate) async fn check_counts(
    link: &mut impl Link,
    receivers: usize,
    sent: u64,
) -> anyhow::Result<()> {
    for _ in 0..receivers {
        let reply = link.recv().await?;
        ensure!(
            reply == Datum::Count(sent),
            "sent {sent} datums, but the reply is {reply:?}"
        );
    }
    Ok(())
}

async fn send_now(link: &mut impl Link, datum: Datum) -> anyhow::Result<()> {
    link.send(datum).await?;
    link.flush().await
}
