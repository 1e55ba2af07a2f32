use mosaik::outbox::*;

#[mosaik::group]
#[derive(Default)]
struct Shop {
    #[outbox(run = pay, then = Self::no_output)]
    no_output: Outbox<u64>,
    #[outbox(run = pay, then = Self::other_output)]
    other_output: Outbox<u64>,
    #[outbox(run = pay, then = Self::returns)]
    returns: Outbox<u64>,
    #[outbox(run = pay, then = Self::reads)]
    reads: Outbox<u64>,
    #[outbox(run = pay, then = Self::missing)]
    missing: Outbox<u64>,
    #[outbox(run = open, then = Self::opened)]
    without_serde: Outbox<u64>,
}

#[mosaik::group]
impl Shop {
    #[command]
    fn no_output(&mut self, _id: u64) {}

    #[command]
    fn other_output(&mut self, _id: u64, _output: String) {}

    #[command]
    fn returns(&mut self, id: u64, _output: ()) -> u64 {
        id
    }

    #[query]
    fn reads(&self, _id: u64, _output: ()) {}

    fn opened(&mut self, _: u64, _: Door) {}
}

async fn pay(_: EffectKey, _: u64) -> Result<(), String> {
    Ok(())
}

struct Door;

async fn open(_: EffectKey, _: u64) -> Result<Door, String> {
    Ok(Door)
}

fn main() {}
