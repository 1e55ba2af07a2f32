#[mosaik::group(event)]
#[derive(Default)]
struct Bank(u64);

fn main() {}
