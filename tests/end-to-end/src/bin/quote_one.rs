//! A peer for the schema test whose `Quote` has a nested type with a `u64` field.

use mosaik::*;

/// A quote with a nested type.
#[mosaik::stream(name = "test.quote")]
struct Quote {
    symbol: String,
    level: Level,
}

/// One price level.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Level {
    cents: u64,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [role, network, bootstrap] = args.as_slice() else {
        anyhow::bail!("three arguments, not {}", args.len());
    };
    let network = mosaik_tests::loopback(network)
        .bootstrap((bootstrap != "-").then_some(bootstrap))
        .build()
        .await?;
    println!("ticket {}", network.local().ticket());
    let producer = (role == "produce").then(|| Quote::producer(&network));
    let consumer = (role == "consume").then(|| Quote::consumer(&network));
    // Print each new schema mismatch that `explain()` reports, until killed.
    let mut printed = String::new();
    loop {
        let explained = network.explain().to_string();
        for line in explained
            .lines()
            .filter(|line| line.contains("differently"))
        {
            if !printed.contains(line) {
                println!("{line}");
                printed.push_str(line);
            }
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        if let Some(producer) = &producer {
            let level = Level { cents: 1 };
            let symbol = "ETH".into();
            if producer.try_send(Quote { symbol, level }).is_ok() {
                println!("sent to a consumer that understands");
            }
        }
        if consumer.as_ref().is_some_and(Consumer::is_online) {
            println!("online");
        }
    }
}
