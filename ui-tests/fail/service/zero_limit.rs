struct Venue;

#[mosaik::service(max_concurrent = 0)]
impl Venue {
    #[call]
    fn quote(&self) {}
}

fn main() {}
