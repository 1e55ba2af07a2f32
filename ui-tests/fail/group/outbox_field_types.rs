use mosaik::outbox::*;

#[mosaik::group]
#[derive(Default)]
struct Shop {
    #[inbox]
    inbox: u64,
    #[outbox(to = Self::take)]
    link: Vec<u64>,
    #[outbox(run = pay)]
    effect: Option<Outbox<u64>>,
    #[remember("1h")]
    seen: Vec<u64>,
}

#[mosaik::group]
impl Shop {
    #[command(inbox)]
    fn take(&mut self, _id: u64) {}

    #[command(once = seen[_id])]
    fn buy(&mut self, _id: u64) {}
}

async fn pay(_: EffectKey, _: u64) -> Result<(), String> {
    Ok(())
}

fn main() {}
