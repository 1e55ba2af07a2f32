use serde::{Deserialize, Serialize};

#[derive(Clone)]
struct Venue;

#[mosaik::stream]
#[derive(Clone, Serialize, Deserialize)]
enum Trade {
    On(Vec<Venue>),
    Off,
}

fn main() {}
