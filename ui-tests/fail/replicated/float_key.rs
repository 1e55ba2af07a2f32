use mosaik::collections::Map;

#[mosaik::replicated]
struct Store {
    levels: Map<f64, u64>,
}

fn open(network: &mosaik::Network) {
    let _ = Store::writer(network).view();
}

fn main() {}
