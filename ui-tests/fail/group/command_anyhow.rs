#[mosaik::group]
#[derive(Default)]
struct Bank {
    total: u64,
}

#[mosaik::group]
impl Bank {
    #[command]
    fn add(&mut self, n: u64) -> anyhow::Result<u64> {
        Ok(n)
    }
}

async fn run(network: &mosaik::Network) {
    let _ = Bank::join(network).add(1).await;
}

fn main() {}
