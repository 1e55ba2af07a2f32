#[mosaik::group]
#[derive(Default)]
struct Bank {
    total: u64,
}

#[mosaik::group]
impl Bank {
    #[command]
    fn clear(&mut self) {}
}

mod more {
    #[mosaik::group]
    impl super::Bank {
        #[command]
        fn add(&mut self, _n: u64) {}
    }
}

fn main() {}
