#[mosaik::stream]
struct Price {
    #[key]
    symbol: String,
    #[key]
    venue: String,
}

fn main() {}
