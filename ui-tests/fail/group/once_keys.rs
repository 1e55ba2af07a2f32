use mosaik::outbox::*;

#[mosaik::group]
#[derive(Default)]
struct Shop {
    #[remember("1h")]
    seen: Seen<u64, ()>,
    count: u64,
}

#[mosaik::group]
impl Shop {
    #[command(once)]
    fn bare(&mut self, _id: u64) {}

    #[command(once = seen)]
    fn no_key(&mut self, _id: u64) {}

    #[command(once = self.seen[_id])]
    fn with_self(&mut self, _id: u64) {}

    #[command(once = seen[_id, _id])]
    fn two_keys(&mut self, _id: u64) {}

    #[command(once = seen[1])]
    fn constant(&mut self, _id: u64) {}

    #[command(once = seen[_id + self.count])]
    fn from_state(&mut self, _id: u64) {}
}

fn main() {}
