struct Venue;

#[mosaik::service]
impl Venue {
    #[call]
    fn buy(&self, _caller: mosaik::services::Caller) {}
}

fn main() {}
