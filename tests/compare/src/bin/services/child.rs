//! A server or client process. Each prints one line when it is ready, and stops when its stdin closes. The client
//! reads loads from stdin, and prints one figure for each.

use tokio::io::{AsyncBufReadExt as _, BufReader, Lines, Stdin, stdin};

use crate::{
    load::{self, Ask, Load},
    setup::{Setup, System},
    systems::{mosaik, nats, tls, tonic},
};

/// The first arguments of child processes.
pub(crate) const SERVER: &str = "--server";
pub(crate) const CLIENT: &str = "--client";

type Input = Lines<BufReader<Stdin>>;

pub(crate) async fn run(is_server: bool, setup: Setup) -> anyhow::Result<()> {
    // Other features of this package add a second provider, and then rustls has no default.
    #[expect(deprecated, reason = "all systems use the provider that mosaik uses")]
    drop(tokio_rustls::rustls::crypto::ring::default_provider().install_default());
    let mut input = BufReader::new(stdin()).lines();
    let stopped = async {
        println!("ready");
        drop(input.next_line().await);
    };
    match (setup.system, is_server) {
        (System::Mosaik | System::MosaikQuic, true) => mosaik::serve(&setup, stopped).await,
        (System::Tonic, true) => tonic::serve(&setup, stopped).await,
        (System::Nats, true) => nats::serve(&setup, stopped).await,
        (System::BareTls, true) => tls::serve(&setup, stopped).await,
        (system, false) => {
            drop(stopped);
            match system {
                System::Mosaik | System::MosaikQuic => {
                    measure(mosaik::connect(&setup).await?, input).await
                }
                System::Tonic => measure(tonic::connect(&setup).await?, input).await,
                System::Nats => measure(nats::connect(&setup).await?, input).await,
                System::BareTls => measure(tls::connect(&setup).await?, input).await,
            }
        }
    }
}

async fn measure(client: impl Ask, mut input: Input) -> anyhow::Result<()> {
    println!("ready");
    while let Some(line) = input.next_line().await? {
        let load: Load = serde_json::from_str(&line)?;
        // The parent ends the restarts with another line.
        let stopped = async { drop(input.next_line().await) };
        println!("{}", load::measure(&client, load, stopped).await?);
    }
    Ok(())
}
