use mosaik::outbox::*;

#[derive(Clone)]
struct Parcel;

#[mosaik::group]
#[derive(Default)]
struct Shop {
    #[outbox(run = pay)]
    parcels: Outbox<Parcel>,
}

#[mosaik::group]
impl Shop {}

async fn pay(_: EffectKey, _: Parcel) -> Result<(), String> {
    Ok(())
}

fn main() {}
