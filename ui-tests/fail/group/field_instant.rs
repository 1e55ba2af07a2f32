#[mosaik::group]
#[derive(Default)]
struct Bank {
    opened: Option<std::time::Instant>,
}

#[mosaik::group]
impl Bank {
    #[command]
    fn clear(&mut self) {}
}

fn main() {}
