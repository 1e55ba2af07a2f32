#[mosaik::service]
trait Venue {
    #[call]
    fn copy(&self) -> Box<Self>;
}

fn main() {}
