#[derive(mosaik::Group)]
struct Bank;

fn main() {}
