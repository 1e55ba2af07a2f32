#[mosaik::group]
#[derive(Default)]
struct Bank {
    total: u64,
}

#[mosaik::group]
impl Bank {
    #[command]
    fn clear(&mut self) {}
}

#[mosaik::group]
impl Bank {
    #[command]
    fn add(&mut self, _n: u64) {}
}

async fn run(network: &mosaik::Network) {
    let _ = Bank::join(network).add(1).await;
}

fn main() {}
