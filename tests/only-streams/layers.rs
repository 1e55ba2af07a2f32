//! Uses each layer of `mosaik`. Without its feature, each attribute must fail with the name of that feature.

#[mosaik::stream(retain = "1d")]
struct Trade(u64);

#[mosaik::group]
struct Till(u64);

#[mosaik::group(per = String)]
struct Market(u64);

struct Quotes;

#[mosaik::service]
impl Quotes {}

fn main() {}
