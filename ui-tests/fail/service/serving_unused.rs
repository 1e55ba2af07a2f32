struct Venue;

#[mosaik::service]
impl Venue {
    #[call]
    fn quote(&self) {}
}

#[deny(unused_must_use)]
pub fn run(network: &mosaik::Network) {
    Venue.serve(network);
}

fn main() {}
