struct Venue;

#[mosaik::service]
impl Venue {
    #[call]
    fn quote(&self, _: String) {}
}

fn main() {}
