#[mosaik::group]
#[derive(Default)]
struct Bank;

#[mosaik::group]
impl Bank {
    #[lead(every = "1s")]
    async fn publish(_lead: mosaik::groups::Lead<Self>) {}
}

fn main() {}
