use mosaik::outbox::*;

#[mosaik::group]
#[derive(Default)]
struct Till {
    #[remember("1h")]
    requests: Seen<u64, Compared<u64, bool>>,
    #[remember("1h")]
    plain: Seen<u64, bool>,
    cents: u64,
}

#[mosaik::group]
impl Till {
    #[command(once = requests[id], compare = cents)]
    fn no_answer(&mut self, id: u64, cents: u64) -> bool {
        id < cents
    }

    #[command(once = requests[id], mismatch = false)]
    fn no_value(&mut self, id: u64, cents: u64) -> bool {
        id < cents
    }

    #[command(compare = cents, mismatch = false)]
    fn no_key(&mut self, cents: u64) -> bool {
        cents > 0
    }

    #[command(once = requests[id], compare = self.cents, mismatch = false)]
    fn of_state(&mut self, id: u64) -> bool {
        id > 0
    }

    #[command(once = plain[id], compare = cents, mismatch = false)]
    fn plain_table(&mut self, id: u64, cents: u64) -> bool {
        id < cents
    }
}

fn main() {}
