#[mosaik::group("bank", founders = 3)]
#[derive(Default)]
struct Bank(u64);

#[mosaik::group("bank")]
impl Bank {
    #[command("clear")]
    fn clear(&mut self) {}

    #[timer("1s")]
    fn tick(&mut self) {}
}

fn run(network: &mosaik::Network) {
    let _ = Bank::join(network).clear();
}

fn main() {}
