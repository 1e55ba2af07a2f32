struct Venue;

#[mosaik::service]
impl Venue {
    #[call]
    fn quote(&self) {}
    
    fn serve(&self) {}
}

fn main() {}
