#[mosaik::stream(codec = "json")]
struct Price(u64);

fn main() {}
