struct Pricing;

#[mosaik::service]
impl Pricing {
    #[call]
    fn bid(&self) {}
}

#[mosaik::service]
impl Pricing {
    #[call]
    fn ask(&self) {}
}

fn main() {}
