#[mosaik::group(join = tag())]
#[derive(Default)]
struct Bank;

#[mosaik::group]
impl Bank {}

fn main() {}
