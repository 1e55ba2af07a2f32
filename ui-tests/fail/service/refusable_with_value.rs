struct Venue;

#[mosaik::service]
impl Venue {
    #[call(refusable = true)]
    fn quote(&self) {}
}

fn main() {}
