use mosaik::outbox::*;

#[mosaik::group]
#[derive(Default)]
struct Shop {
    #[outbox(run = no_key)]
    no_key: Outbox<u64>,
    #[outbox(run = not_async)]
    not_async: Outbox<u64>,
    #[outbox(run = other_message)]
    other_message: Outbox<u64>,
    #[outbox(run = no_result)]
    no_result: Outbox<u64>,
    #[outbox(run = output_without_then)]
    output_without_then: Outbox<u64>,
    #[outbox(run = owned_resource)]
    owned_resource: Outbox<u64>,
    #[outbox(run = missing)]
    missing: Outbox<u64>,
    #[outbox(run = pay, batch = 5)]
    no_batch: Outbox<u64>,
}

#[mosaik::group]
impl Shop {}

#[mosaik::group]
#[derive(Default)]
struct Depot {
    #[outbox(run = not_send)]
    ids: Outbox<u64>,
}

#[mosaik::group]
impl Depot {}

async fn pay(_: EffectKey, _: u64) -> Result<(), String> {
    Ok(())
}

async fn no_key(_: u64) -> Result<(), String> {
    Ok(())
}

fn not_async(_: EffectKey, _: u64) -> Result<(), String> {
    Ok(())
}

async fn other_message(_: EffectKey, _: String) -> Result<(), String> {
    Ok(())
}

async fn no_result(_: EffectKey, _: u64) {}

async fn output_without_then(_: EffectKey, _: u64) -> Result<u8, String> {
    Ok(1)
}

async fn owned_resource(_: EffectKey, _: u64, _: String) -> Result<(), String> {
    Ok(())
}

async fn not_send(_: EffectKey, _: u64) -> Result<(), String> {
    let _held = std::rc::Rc::new(1);
    std::future::ready(()).await;
    Ok(())
}

fn main() {}
