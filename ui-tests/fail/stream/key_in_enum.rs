#[mosaik::stream]
enum Order {
    Cancel {
        #[key]
        id: u64,
    },
}

fn main() {}
