// Each mistake is reported once, whatever else is wrong.
#[mosaik::stream(name = "", lag = never, stall = 5)]
struct Price {
    cents: u64,
}

fn main() {
    let _ = Price { cents: 1 }.cents;
}
