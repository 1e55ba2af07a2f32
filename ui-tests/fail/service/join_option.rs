struct Venue;

#[mosaik::service(join = tag("venue"))]
impl Venue {
    #[call]
    fn quote(&self) {}
}

fn main() {}
