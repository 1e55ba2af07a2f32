struct Venue;

#[mosaik::service(retries = 3)]
impl Venue {
    #[call]
    fn quote(&self) {}
}

fn main() {}
