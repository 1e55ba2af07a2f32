use mosaik::outbox::*;

#[mosaik::replicated]
struct Shop {
    orders: mosaik::collections::Map<u64, u64>,
    #[inbox]
    inbox: Inbox,
    #[outbox(run = pay)]
    payouts: Outbox<u64>,
    #[remember("1h")]
    seen: Seen<u64, ()>,
}

fn main() {}
