#[derive(Clone)]
struct Venue;

#[mosaik::group]
#[derive(Default)]
struct Bank {
    venues: Vec<Venue>,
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
