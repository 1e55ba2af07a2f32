struct Pricing(std::cell::Cell<u64>);

#[mosaik::service]
impl Pricing {
    #[call]
    fn bid(&self) {}
}

fn main() {}
