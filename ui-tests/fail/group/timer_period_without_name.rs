#[mosaik::group]
#[derive(Default)]
struct Bank {
    total: u64,
}

#[mosaik::group]
impl Bank {
    #[timer = "1s"]
    fn tick(&mut self) {}
}

fn main() {}
