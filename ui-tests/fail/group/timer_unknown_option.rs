#[mosaik::group]
#[derive(Default)]
struct Bank {
    total: u64,
}

#[mosaik::group]
impl Bank {
    #[timer(after = "1s")]
    fn tick(&mut self) {}
}

fn main() {}
