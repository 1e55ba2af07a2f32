#[mosaik::replicated]
struct Log(Vec<u64>);

fn main() {}
