struct Pricing;

#[mosaik::service]
impl Pricing {
    #[call]
    async fn quote(&self) -> anyhow::Result<u64> {
        Ok(1)
    }
}

async fn run(network: &mosaik::Network) {
    let _ = Pricing::client(network).quote().await;
}

fn main() {}
