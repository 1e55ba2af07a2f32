#[mosaik::stream(history = "all", history_bytes = "1M")]
struct Price(u64);

fn main() {}
