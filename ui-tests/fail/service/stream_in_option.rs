struct Venue;

#[mosaik::service]
impl Venue {
    #[call]
    fn depth(&self) -> Option<impl futures::Stream<Item = u64>> {
        Some(futures::stream::empty())
    }
}

fn main() {}
