#[mosaik::service]
trait Venue<T> {
    #[call]
    fn quote(&self) -> T;
}

fn main() {}
