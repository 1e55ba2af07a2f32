#[mosaik::group]
#[derive(Default)]
struct Bank {
    total: u64,
}

#[mosaik::group]
impl Bank {
    #[timer(every = 5)]
    fn tick(&mut self) {}
}

fn main() {}
