use mosaik::{Network, collections::Map};

#[mosaik::group]
#[derive(Debug, Default)]
struct Bank {
    balances: Map<String, u64>,
}

#[mosaik::group]
impl Bank {
    #[command]
    fn open(&mut self, name: String) {
        self.balances.insert(name, 0);
    }
}

async fn run(network: &Network) {
    let _ = Bank::join(network).open("alice".into()).await;
}

fn main() {}
