#[derive(Clone)]
struct Venue;

#[mosaik::group]
#[derive(Default)]
struct Bank {
    total: u64,
}

#[mosaik::group]
impl Bank {
    #[command]
    fn add(&mut self, _venue: Venue) {}

    #[query]
    fn has(&self, _venue: &Venue) -> bool {
        true
    }
}

fn main() {}
