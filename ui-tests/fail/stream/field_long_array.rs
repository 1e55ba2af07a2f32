#[mosaik::stream]
struct Price {
    signature: [u8; 65],
}

fn main() {}
