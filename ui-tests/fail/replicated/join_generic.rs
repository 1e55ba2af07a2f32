#[mosaik::replicated(join = always)]
struct Latest<T>(mosaik::collections::Cell<T>);

fn main() {}
