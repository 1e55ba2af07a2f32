//! A sender or receiver process. The sender reads loads from stdin and prints one figure for each.

use tokio::sync::mpsc;

use crate::{
    links::{Link, mosaik, nats, quic, tls, zenoh},
    row::Load,
    setup::Setup,
    system::System,
    workload,
};

/// The first argument of a child process.
pub(crate) const CHILD: &str = "--child";

pub(crate) async fn run(setup: Setup) -> anyhow::Result<()> {
    // Other features of this package add a second provider, and then rustls has no default.
    #[expect(deprecated, reason = "all systems use the provider that mosaik uses")]
    drop(tokio_rustls::rustls::crypto::ring::default_provider().install_default());
    let requests = read_requests();
    match setup.system {
        System::Mosaik => serve(mosaik::open(&setup, true).await?, &setup, requests).await,
        System::MosaikQuic => serve(mosaik::open(&setup, false).await?, &setup, requests).await,
        System::ZenohQuic => serve(zenoh::open(&setup, "quic").await?, &setup, requests).await,
        System::ZenohTls => serve(zenoh::open(&setup, "tls").await?, &setup, requests).await,
        System::Nats => serve(nats::open(&setup).await?, &setup, requests).await,
        System::BareQuic => serve(quic::open(&setup).await?, &setup, requests).await,
        System::BareTls => serve(tls::open(&setup).await?, &setup, requests).await,
    }
}

/// Forwards the lines of stdin. When stdin closes, the parent is gone and this process exits.
fn read_requests() -> mpsc::Receiver<String> {
    let (lines, requests) = mpsc::channel(1);
    std::thread::spawn(move || {
        for line in std::io::stdin().lines().map_while(Result::ok) {
            drop(lines.blocking_send(line));
        }
        std::process::exit(0);
    });
    requests
}

async fn serve(
    mut link: impl Link,
    setup: &Setup,
    mut requests: mpsc::Receiver<String>,
) -> anyhow::Result<()> {
    if !setup.is_sender {
        return workload::receive(&mut link).await;
    }
    workload::check_counts(&mut link, setup.receivers, 0).await?;
    while let Some(request) = requests.recv().await {
        let (load, processes): (Load, Vec<u32>) = serde_json::from_str(&request)?;
        let figure = match load {
            Load::RoundTrip => workload::round_trip(&mut link).await?,
            Load::Paced => workload::paced(&mut link, &processes).await?,
            Load::Throughput { size } => {
                workload::throughput(&mut link, size, setup.receivers).await?
            }
        };
        println!("{figure}");
    }
    Ok(())
}
