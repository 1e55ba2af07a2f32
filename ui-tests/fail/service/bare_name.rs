struct Venue;

#[mosaik::service("venue")]
impl Venue {
    #[call("price")]
    fn quote(&self) {}
}

fn run(network: &mosaik::Network) {
    let _ = Venue::client(network).quote();
}

fn main() {}
