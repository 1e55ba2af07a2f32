#[mosaik::group(per = u32, voters = 3, recover_after = "1m", durable = volatile, observe = always)]
#[derive(Default)]
struct Market;

#[mosaik::group]
impl Market {}

#[mosaik::group]
#[derive(Default)]
struct Book;

#[mosaik::group]
impl Book {}

fn under_another_name(network: &mosaik::Network) {
    let _ = network.groups().builder::<Book>("book.7");
}

fn main() {}
