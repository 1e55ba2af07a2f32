#[derive(Clone)]
struct Venue;

#[mosaik::group(event = Venue)]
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
