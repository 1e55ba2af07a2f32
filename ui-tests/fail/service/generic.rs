struct Venue<T>(T);

#[mosaik::service]
impl<T> Venue<T> {
    #[call]
    fn quote(&self) {}
}

fn main() {}
