#[mosaik::stream(name = prices, capacity = 4 * 1024, lag = "block")]
struct Price {
    cents: u64,
}

fn main() {}
