struct Venue;

#[mosaik::service]
impl Venue {
    #[call]
    fn buy(&self, #[cfg(unix)] _size: u64) {}
}

fn main() {}
