struct Venue;

trait Pricing {
    fn quote(&self);
}

#[mosaik::service]
impl Pricing for Venue {
    #[call]
    fn quote(&self) {}
}

fn main() {}
