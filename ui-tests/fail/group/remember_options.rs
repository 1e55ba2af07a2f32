use mosaik::outbox::*;

#[mosaik::group]
#[derive(Default)]
struct Shop {
    #[remember]
    bare: Seen<u64, ()>,
    #[remember(limit = 5)]
    no_time: Seen<u64, ()>,
    #[remember(24)]
    no_quotes: Seen<u64, ()>,
    #[remember("1w")]
    other_unit: Seen<u64, ()>,
    #[remember("1h", limit = 0)]
    zero: Seen<u64, ()>,
    #[remember("1h", keys = 5)]
    unknown: Seen<u64, ()>,
}

#[mosaik::group]
impl Shop {
    #[command(once = bare[_id])]
    fn buy(&mut self, _id: u64) {}
}

fn main() {}
