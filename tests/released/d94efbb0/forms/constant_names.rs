//! Names and schemas that are constants.

use mosaik::collections::Counter;

const PRICES: &str = "constant.prices";

mod names {
    pub const BANK: &str = "constant.bank";
}

#[mosaik::stream(name = PRICES, schema = PRICES)]
struct Price(u64);

#[mosaik::group(name = names::BANK)]
#[derive(Default)]
struct Bank;

#[mosaik::group]
impl Bank {}

#[mosaik::replicated(name = concat!("constant.", "visits"), schema = PRICES)]
struct Visits(Counter);

#[mosaik::service(name = PRICES)]
trait Pricing {
    #[call]
    async fn quote(&self) -> u64;
}

#[test]
fn declarations_have_the_values_of_the_constants() {
    let mut names = Vec::from_iter(here!().iter().map(|it| it.name().to_owned()));
    names.sort();
    assert_eq!(names, [names::BANK, PRICES, "constant.visits"]);
}
