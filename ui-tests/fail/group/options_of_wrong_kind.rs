#[mosaik::group(founders = "3", election_timeout = (150, 250), fail_fast = 1)]
#[derive(Default)]
struct Bank {
    total: u64,
}

#[mosaik::group]
impl Bank {
    #[command]
    fn clear(&mut self) {}
}

fn main() {}
