#[derive(mosaik::Stream)]
struct Prices;

fn main() {}
