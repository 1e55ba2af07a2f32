struct Venue;

#[mosaik::service(timeout = "2")]
impl Venue {
    #[call]
    fn quote(&self) {}
}

fn main() {}
