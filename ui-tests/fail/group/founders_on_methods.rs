#[mosaik::group]
#[derive(Default)]
struct Bank {
    total: u64,
}

#[mosaik::group(founders = 3)]
impl Bank {
    #[command]
    fn clear(&mut self) {}
}

fn main() {}
