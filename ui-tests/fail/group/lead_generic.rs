#[mosaik::group]
#[derive(Default)]
struct Bank;

#[mosaik::group]
impl Bank {
    #[lead]
    async fn publish<P>(_lead: mosaik::groups::Lead<Self>, _pool: P) {}
}

fn main() {}
