struct Venue;

#[mosaik::service]
impl Venue {
    #[call]
    fn depth(&self) -> std::io::Result<impl futures::Stream<Item = u64>> {
        Ok(futures::stream::empty())
    }
}

fn main() {}
