use mosaik::outbox::*;

#[mosaik::group]
#[derive(Default)]
struct Shop {
    #[outbox(to = Depot::missing)]
    no_command: Outbox<u64>,
    #[outbox(to = Depot::plain)]
    not_for_inbox: Outbox<u64>,
    #[outbox(to = String::take)]
    no_group: Outbox<u64>,
    #[outbox(to = Missing::take)]
    no_type: Outbox<u64>,
    #[outbox(to = Depot::take)]
    other_message: Outbox<String>,
}

#[mosaik::group]
impl Shop {}

#[mosaik::group]
#[derive(Default)]
struct Depot {
    #[inbox]
    inbox: Inbox,
}

#[mosaik::group]
impl Depot {
    #[command(inbox)]
    fn take(&mut self, _id: u64) {}

    #[command]
    fn plain(&mut self, _id: u64) {}
}

fn main() {}
