struct Venue;

#[mosaik::service]
impl Venue {
    #[call(idempotent = true)]
    fn quote(&self) {}
}

fn main() {}
