use mosaik::collections::Map;

#[mosaik::replicated(previous = Old, revision = 1..=2)]
struct Limits {
    cents: Map<String, u64>,
}

fn main() {}
