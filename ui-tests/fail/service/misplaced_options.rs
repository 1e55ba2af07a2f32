struct Pricing;

#[mosaik::service(idempotent, timeout = 5)]
impl Pricing {
    #[call(max_queued = 1)]
    fn bid(&self) {}
}

fn main() {}
