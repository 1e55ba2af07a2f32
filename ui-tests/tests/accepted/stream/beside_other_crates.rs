//! A glob import of mosaik's root does not shadow crates with common names.

use mosaik::*;
use serde::Serialize;

/// A price tick.
#[mosaik::stream]
pub struct Reading {
    pub cents: u64,
}

#[derive(Serialize)]
struct Report {
    prices: usize,
}

#[test]
fn runs() {
    metrics::counter!("reports_total").increment(1);
    metrics::gauge!(metric_names::DISCOVERY_PEERS).set(0.0);
    let report = Report {
        prices: here!().len(),
    };
    assert_eq!(report.prices, 1);
    futures::executor::block_on(async {});
    tracing_subscriber::fmt().with_writer(std::io::sink).init();
    let _: anyhow::Result<()> = Ok(());
}
