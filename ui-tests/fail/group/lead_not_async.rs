#[mosaik::group]
#[derive(Default)]
struct Bank;

#[mosaik::group]
impl Bank {
    #[lead]
    fn publish(_lead: mosaik::groups::Lead<Self>) {}
}

fn main() {}
