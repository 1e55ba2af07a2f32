const NAME: &str = "";

#[mosaik::stream(name = NAME)]
struct Price {
    cents: u64,
}

fn main() {}
