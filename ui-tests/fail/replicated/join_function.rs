#[mosaik::replicated]
struct Book {
    orders: mosaik::collections::Map<u64, u64>,
}

fn run(network: &mosaik::Network) {
    Book::join(network);
}

fn main() {}
