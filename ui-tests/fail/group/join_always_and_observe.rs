#[mosaik::group(join = always, observe = tag("audit"))]
#[derive(Default)]
struct Bank;

#[mosaik::group]
impl Bank {}

fn main() {}
