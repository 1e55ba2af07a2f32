struct Venue;

#[mosaik::service]
impl Venue {
    #[call]
    fn depth(&self) -> Result<impl futures::Stream<Item = u64>, String> {
        Ok(futures::stream::empty())
    }
}

fn main() {}
