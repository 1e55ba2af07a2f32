struct Venue;

#[mosaik::service]
impl Venue {
    #[call]
    #[call(idempotent)]
    fn quote(&self) {}
}

fn main() {}
