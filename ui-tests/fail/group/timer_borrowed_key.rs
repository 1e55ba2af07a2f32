#[mosaik::group]
#[derive(Default)]
struct Bank {
    total: u64,
}

#[mosaik::group]
impl Bank {
    #[timer]
    fn expire(&mut self, _id: &str) {}
}

fn main() {}
