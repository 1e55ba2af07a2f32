use mosaik::collections::Cell;

#[mosaik::replicated]
struct Store {
    opened: Cell<std::time::Instant>,
}

fn open(network: &mosaik::Network) {
    let _ = Store::writer(network).view();
}

fn main() {}
