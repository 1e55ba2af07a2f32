use mosaik::outbox::*;

#[mosaik::group]
#[derive(Default)]
struct Shop {
    #[inbox(all)]
    inbox: Inbox,
    #[inbox]
    second: Inbox,
    #[outbox(to = Self::take)]
    #[outbox(run = pay)]
    two: Outbox<u64>,
    #[outbox(to = Self::take)]
    #[serde(skip)]
    skipped: Outbox<u64>,
}

#[mosaik::group]
impl Shop {
    #[command(inbox)]
    fn take(&mut self, _id: u64) {}
}

#[mosaik::group]
#[derive(Default)]
struct Generic<T> {
    #[inbox]
    inbox: Inbox,
    #[remember("1h")]
    seen: Seen<u64, ()>,
    value: Option<T>,
}

#[mosaik::group]
impl<T> Generic<T> {
    #[command(inbox)]
    fn take(&mut self, _id: u64) {}

    #[command(once = seen[_id])]
    fn buy(&mut self, _id: u64) {}
}

#[mosaik::group]
#[derive(Default)]
struct Tuple(#[inbox] Inbox);

#[mosaik::group]
impl Tuple {
    #[command(inbox)]
    fn take(&mut self, _id: u64) {}
}

#[mosaik::group]
#[derive(Default)]
enum Phase {
    #[default]
    Closed,
    Open {
        #[outbox(to = Tuple::take)]
        ids: Outbox<u64>,
    },
}

#[mosaik::group]
impl Phase {}

fn main() {}
