#[mosaik::group(previous, upgrade_after = 5)]
#[derive(Default)]
struct Bank(u64);

#[mosaik::group]
impl Bank {}

fn main() {}
