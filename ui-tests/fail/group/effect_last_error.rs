use mosaik::outbox::*;

#[mosaik::group]
#[derive(Default)]
struct Shop {
    #[outbox(run = pay, then = Self::paid, otherwise = Self::not_optional)]
    not_optional: Outbox<u64>,
    #[outbox(run = pay, then = Self::paid, otherwise = Self::error_first)]
    error_first: Outbox<u64>,
}

#[mosaik::group]
impl Shop {
    fn paid(&mut self, _: u64, (): ()) {}

    fn not_optional(&mut self, _: u64, _: GivenUp, _: String) {}

    fn error_first(&mut self, _: u64, _: Option<String>, _: GivenUp) {}
}

#[mosaik::group(per = u32)]
#[derive(Default)]
struct Tenant {
    #[inbox]
    inbox: Inbox,
    #[outbox(to = Self::credit, otherwise = Self::refund)]
    transfers: KeyedOutbox<u32, u64>,
}

#[mosaik::group]
impl Tenant {
    #[command(inbox)]
    fn credit(&mut self, _cents: u64) {}

    fn refund(&mut self, _: u64, _: GivenUp, _: Option<String>) {}
}

async fn pay(_: EffectKey, _: u64) -> Result<(), String> {
    Ok(())
}

fn main() {}
