#[mosaik::group(join = "teller")]
#[derive(Default)]
struct Bank;

#[mosaik::group]
impl Bank {}

fn main() {}
