struct Venue;

#[mosaik::service]
impl Venue {
    fn quote(&self) {}
}

fn main() {}
