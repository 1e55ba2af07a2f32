#[mosaik::stream]
struct Price {
    #[key(hash)]
    symbol: String,
}

fn main() {}
