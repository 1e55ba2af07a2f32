#[mosaik::group]
#[derive(Default)]
struct Bank {
    total: u64,
}

impl Bank {
    #[command]
    fn clear(&mut self) {}
}

fn main() {}
