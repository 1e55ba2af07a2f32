struct Venue;

#[mosaik::service]
impl Venue {
    #[call]
    fn quote(&self) {}
    
    #[call(name = "quote")]
    fn price(&self) {}
}

fn main() {}
