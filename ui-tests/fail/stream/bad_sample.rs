#[mosaik::stream(samples("ETH-USD", true))]
struct Price(u64);

fn main() {}
