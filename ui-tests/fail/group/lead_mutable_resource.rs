#[mosaik::group]
#[derive(Default)]
struct Bank;

#[mosaik::group]
impl Bank {
    #[lead]
    async fn publish(_lead: mosaik::groups::Lead<Self>, _count: &mut u64) {}
}

fn main() {}
