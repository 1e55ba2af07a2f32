#[mosaik::group]
#[derive(Default)]
struct Bank {
    signature: [u8; 65],
}

#[mosaik::group]
impl Bank {
    #[command]
    fn clear(&mut self) {}
}

fn main() {}
