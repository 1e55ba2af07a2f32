struct Venue;

#[mosaik::service]
impl Venue {
    #[call]
    fn quote() {}
}

fn main() {}
