#[mosaik::stream("prices")]
struct Price(u64);

#[mosaik::stream(history = 8, "trades", schema = "v1")]
struct Trade(u64);

fn run(network: &mosaik::Network) {
    use mosaik::Topic as _;
    let _ = (Price::producer(network), Trade::consumer(network));
}

fn main() {}
