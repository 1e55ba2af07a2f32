#[mosaik::group]
#[derive(Default)]
struct Bank {
    levels: std::collections::BTreeMap<f64, u64>,
}

#[mosaik::group]
impl Bank {
    #[command]
    fn clear(&mut self) {}
}

fn main() {}
