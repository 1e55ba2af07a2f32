#[derive(Clone)]
struct Venue;

struct Pricing;

#[mosaik::service]
impl Pricing {
    #[call]
    async fn quote(&self, _venue: Venue) {}
}

fn main() {}
