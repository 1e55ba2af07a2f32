use mosaik::outbox::*;

#[mosaik::group]
#[derive(Default)]
struct Shop {
    #[outbox(run = pay, then = Self::paid, tries = 3)]
    unhandled: Outbox<u64>,
    #[outbox(run = pay, otherwise = Self::unpaid)]
    no_then: Outbox<u64>,
    #[outbox(run = pay, backoff = "1m", max_backoff = "1s")]
    shrinking: Outbox<u64>,
}

#[mosaik::group]
impl Shop {}

#[mosaik::group]
#[derive(Default)]
struct Till {
    #[outbox(run = pay, then = Self::paid, otherwise = Self::paid)]
    due: Outbox<u64>,
}

#[mosaik::group]
impl Till {
    fn paid(&mut self, _: u64, (): ()) {}
}

async fn pay(_: EffectKey, _: u64) -> Result<(), String> {
    Ok(())
}

fn main() {}
