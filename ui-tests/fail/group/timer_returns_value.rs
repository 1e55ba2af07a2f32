#[mosaik::group]
#[derive(Default)]
struct Bank {
    total: u64,
}

#[mosaik::group]
impl Bank {
    #[timer]
    fn expire(&mut self) -> u64 {
        0
    }
}

fn main() {}
