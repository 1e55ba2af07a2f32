#[mosaik::group(strict = true)]
#[derive(Default)]
struct Bank(u64);

#[mosaik::group]
impl Bank {}

fn main() {}
