trait Venue {}

#[mosaik::service]
impl dyn Venue {
    #[call]
    fn quote(&self) {}
}

fn main() {}
