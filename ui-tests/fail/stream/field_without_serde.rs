#[derive(Clone)]
struct Venue;

#[mosaik::stream]
struct Price {
    venue: Venue,
}

fn main() {}
