#[derive(mosaik::Service)]
struct Prices;

fn main() {}
