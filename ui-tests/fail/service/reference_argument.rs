struct Venue;

#[mosaik::service]
impl Venue {
    #[call]
    fn quote(&self, _symbol: &str) {}
}

fn main() {}
