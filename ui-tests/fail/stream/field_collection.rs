#![allow(unused_qualifications)]

use mosaik::collections::{self, *};

#[mosaik::stream]
struct Book {
    bids: Vec<u64>,
    asks: Option<collections::Map<u64, u64>>,
    trades: mosaik::collections::Cell<u64>,
}

fn main() {}
