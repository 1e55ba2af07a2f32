struct Venue;

#[mosaik::service]
impl Venue {
    #[call(idempotant)]
    fn quote(&self) {}
}

fn main() {}
