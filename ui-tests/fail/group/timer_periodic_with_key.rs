#[mosaik::group]
#[derive(Default)]
struct Bank {
    total: u64,
}

#[mosaik::group]
impl Bank {
    #[timer(every = "1s")]
    fn tick(&mut self, _id: u64) {}
}

fn main() {}
