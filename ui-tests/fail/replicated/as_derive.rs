#[derive(mosaik::Replicated)]
struct Prices;

fn main() {}
