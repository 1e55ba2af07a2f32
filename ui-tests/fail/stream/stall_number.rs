#[mosaik::stream(stall = 5)]
struct Price {
    cents: u64,
}

fn main() {}
