#[mosaik::group]
#[derive(Default)]
struct Bank;

#[mosaik::group]
impl Bank {
    #[lead]
    async fn publish(&self) {}
}

fn main() {}
