struct Venue;

#[mosaik::service]
impl Venue {
    #[call]
    fn quote(&self) {}

    fn buy(&self, _size: u64) {}
}

#[mosaik::service]
trait Prices {
    #[call]
    fn bid(&self) -> u64;

    fn spread(&self) -> u64;
}

async fn run(venue: VenueClient, prices: PricesClient) -> anyhow::Result<u64> {
    venue.buy(5).await?;
    Ok(prices.spread().await?)
}

fn main() {}
