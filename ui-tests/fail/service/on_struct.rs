#[mosaik::service]
pub struct Venue {
    cents: u64,
}

fn main() {}
