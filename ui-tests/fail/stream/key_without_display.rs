#[mosaik::stream]
struct Price {
    #[key]
    venue: Vec<u8>,
}

fn main() {}
