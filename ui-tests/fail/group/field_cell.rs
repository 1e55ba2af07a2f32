#[mosaik::group]
#[derive(Default)]
struct Bank {
    total: std::cell::Cell<u64>,
}

#[mosaik::group]
impl Bank {
    #[command]
    fn clear(&mut self) {}
}

async fn run(network: &mosaik::Network) {
    let _ = Bank::join(network).clear().await;
}

fn main() {}
