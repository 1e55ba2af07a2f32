#[mosaik::stream]
struct Price {
    venue: std::rc::Rc<String>,
}

fn main() {}
