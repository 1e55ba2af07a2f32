struct Venue;

#[mosaik::service]
impl Venue {
    #[call(idempotent, hedge = "20ms")]
    fn depth(&self) -> impl futures::Stream<Item = u64> {
        futures::stream::empty()
    }
}

fn main() {}
