use mosaik::outbox::*;

#[mosaik::group]
#[derive(Default)]
struct Depot {
    #[inbox]
    inbox: Inbox,
    #[outbox(to = Self::none)]
    none: Outbox<u64>,
    #[outbox(to = Self::two)]
    two: Outbox<u64>,
    #[outbox(to = Self::returns)]
    returns: Outbox<u64>,
    #[outbox(to = Self::borrows)]
    borrows: Outbox<u64>,
    #[outbox(to = Self::misspelled)]
    misspelled: Outbox<u64>,
    #[outbox(to = Self::with_value)]
    with_value: Outbox<u64>,
    #[outbox(to = Self::assigned)]
    assigned: Outbox<u64>,
    #[outbox(to = Self::both)]
    both: Outbox<u64>,
    #[outbox(to = Self::reads)]
    reads: Outbox<u64>,
}

#[mosaik::group]
impl Depot {
    #[command(inbox)]
    fn none(&mut self) {}

    #[command(inbox)]
    fn two(&mut self, _id: u64, _cents: u64) {}

    #[command(inbox)]
    fn returns(&mut self, id: u64) -> u64 {
        id
    }

    #[command(inbox)]
    fn borrows(&mut self, _id: &u64) {}

    #[command(inbx)]
    fn misspelled(&mut self, _id: u64) {}

    #[command(inbox = true)]
    fn with_value(&mut self, _id: u64) {}

    #[command = "inbox"]
    fn assigned(&mut self, _id: u64) {}

    #[command(once = seen[_id], inbox)]
    fn both(&mut self, _id: u64) {}

    #[query(inbox)]
    fn reads(&self, _id: u64) {}
}

#[mosaik::group]
#[derive(Default)]
struct WithoutInbox {}

#[mosaik::group]
impl WithoutInbox {
    #[command(inbox)]
    fn take(&mut self, _id: u64) {}
}

fn main() {}
