struct Venue;

#[mosaik::service]
impl Venue {
    #[call]
    fn buy(&mut self) {}
}

fn main() {}
