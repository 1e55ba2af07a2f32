struct Venue;

#[mosaik::service]
impl Venue {
    #[call(hedge = "20ms")]
    fn buy(&self) {}
}

fn main() {}
