#[mosaik::stream(require, producer_require, consumer_require)]
struct Price(u64);

fn main() {}
