#[mosaik::group(retain_exports = "1d")]
#[derive(Default)]
struct Shop;

#[mosaik::group]
impl Shop {}

fn main() {}
