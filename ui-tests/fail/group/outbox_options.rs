use mosaik::outbox::*;

#[mosaik::group]
#[derive(Default)]
struct Shop {
    #[outbox]
    bare: Outbox<u64>,
    #[outbox(limit = 5)]
    no_target: Outbox<u64>,
    #[outbox(to = Self::take, run = pay)]
    two_targets: Outbox<u64>,
    #[outbox(too = Self::take)]
    unknown: Outbox<u64>,
    #[outbox(to = "Self::take")]
    quoted: Outbox<u64>,
    #[outbox(to = Shop)]
    no_command: Outbox<u64>,
    #[outbox(run)]
    no_value: Outbox<u64>,
    #[outbox(run = pay())]
    called: Outbox<u64>,
    #[outbox(to = Self::take, batch = 5)]
    of_effects: Outbox<u64>,
    #[outbox(run = pay, concurrency = 0)]
    zero: Outbox<u64>,
    #[outbox(run = pay, limit = LIMIT)]
    computed: Outbox<u64>,
    #[outbox(run = pay, timeout = 5)]
    no_unit: Outbox<u64>,
    #[outbox(run = pay, batch = 1, batch = 2)]
    twice: Outbox<u64>,
    #[outbox(run = pay, then = other::paid)]
    foreign_then: Outbox<u64>,
}

#[mosaik::group]
impl Shop {}

fn main() {}
