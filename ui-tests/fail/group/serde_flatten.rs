#[mosaik::group]
#[derive(Default)]
struct Bank {
    #[serde(flatten)]
    totals: std::collections::BTreeMap<String, u64>,
}

#[mosaik::group]
impl Bank {}

fn main() {
    let _ = Bank::default();
}
