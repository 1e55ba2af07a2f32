struct Venue;

#[mosaik::service]
impl Venue {
    #[call]
    fn quote<T>(&self, _symbol: T) {}
}

fn main() {}
