#[mosaik::group]
#[derive(Default)]
struct Bank;

#[mosaik::group]
impl Bank {
    #[lead]
    async fn publish(_lead: mosaik::groups::Lead<Self>) -> u64 {
        7
    }
}

fn main() {}
