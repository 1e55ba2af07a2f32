#[mosaik::group]
#[derive(Default)]
struct Bank {
    total: u64,
}

#[mosaik::group]
impl Bank {
    #[timer]
    async fn expire(&mut self) {}
}

fn main() {}
