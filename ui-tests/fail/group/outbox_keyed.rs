use mosaik::outbox::*;

#[mosaik::group]
#[derive(Default)]
struct Shop {
    #[outbox(to = Depot::take, limit = 5)]
    limited: KeyedOutbox<u32, u64>,
    #[outbox(topic)]
    published: KeyedOutbox<u32, u64>,
    #[outbox(to = Depot::take, otherwise = Self::back)]
    plain: Outbox<u64>,
    #[outbox(topic, otherwise = Self::back)]
    stored: Outbox<u64>,
    #[outbox(to = Depot::take, otherwise = Self::back, tries = 3)]
    counted: KeyedOutbox<u32, u64>,
}

#[mosaik::group]
impl Shop {}

fn main() {}
