use mosaik::outbox::Outbox;

#[mosaik::stream]
struct Trade;

#[mosaik::group]
#[derive(Default)]
struct Book {
    #[outbox(topic)]
    volatile: Outbox<Trade>,
    #[outbox(topic = "trades")]
    named: Outbox<Trade>,
}

#[mosaik::group]
impl Book {}

fn main() {}
