#[mosaik::group(revision = 0)]
#[derive(Default)]
struct Zero;

#[mosaik::group]
impl Zero {}

#[mosaik::group(revision = 3..=2)]
#[derive(Default)]
struct Falling;

#[mosaik::group]
impl Falling {}

#[mosaik::group(revision = 1..3)]
#[derive(Default)]
struct Exclusive;

#[mosaik::group]
impl Exclusive {}

#[mosaik::group(revision = ..=2)]
#[derive(Default)]
struct Open;

#[mosaik::group]
impl Open {}

#[mosaik::group(revision = "2")]
#[derive(Default)]
struct Quoted;

#[mosaik::group]
impl Quoted {}

fn main() {}
