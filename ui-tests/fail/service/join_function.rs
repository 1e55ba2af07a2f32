struct Venue;

#[mosaik::service]
impl Venue {
    #[call]
    fn quote(&self) {}
}

fn run(network: &mosaik::Network) {
    Venue::join(network);
}

fn main() {}
