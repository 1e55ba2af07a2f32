#[mosaik::replicated("book")]
struct Book {
    #[collection("bids")]
    orders: mosaik::collections::Map<u64, u64>,
}

fn main() {}
