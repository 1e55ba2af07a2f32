use mosaik::outbox::*;

#[mosaik::group]
#[derive(Default)]
struct Shop {
    #[remember("1h")]
    seen: Seen<u64, ()>,
    plain: Seen<u64, ()>,
}

#[mosaik::group]
impl Shop {
    #[command(once = missing[_id])]
    fn no_field(&mut self, _id: u64) {}

    #[command(once = plain[_id])]
    fn no_attribute(&mut self, _id: u64) {}

    #[command(once = seen[_id.part])]
    fn no_part(&mut self, _id: u64) {}

    #[command(once = seen[_id])]
    fn other_key(&mut self, _id: String) {}

    #[command(once = seen[id])]
    fn other_answer(&mut self, id: u64) -> u64 {
        id
    }
}

#[mosaik::group]
#[derive(Default)]
struct Till {
    #[remember("1h")]
    seen: Seen<u64, ()>,
}

#[mosaik::group]
impl Till {
    #[command(once = seen[_id + _ctx.index()])]
    fn from_context(&mut self, _ctx: &mosaik::Ctx, _id: u64) {}
}

fn main() {}
