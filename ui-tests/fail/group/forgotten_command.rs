#[mosaik::group]
#[derive(Default)]
struct Bank(u64);

#[mosaik::group]
impl Bank {
    fn pay_in(&mut self, cents: u64) {
        self.0 += cents;
    }

    fn total(&self) -> u64 {
        self.0
    }
}

async fn run(member: BankGroup, client: BankClient) -> anyhow::Result<u64> {
    member.pay_in(5).await?;
    member.batch().pay_in(5).await?;
    Ok(client.total().await? + member.local().total())
}

fn main() {}
