struct Venue;

#[mosaik::service]
impl Venue {
    #[call(refusable)]
    fn quote(&self) {}
}

fn main() {}
