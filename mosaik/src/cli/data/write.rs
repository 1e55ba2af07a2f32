//! `mosaik put` and `remove`: write one item of a collection.

use super::{
    args::{Put, Remove},
    reach::{self, InFlight, with_node},
};
use crate::{
    cli::{
        output::print,
        signal::{End, Interrupt},
    },
    dynamic::Input,
    network::Network,
};

pub(super) async fn put(args: &Put, interrupt: &Interrupt) -> anyhow::Result<End> {
    let in_flight = InFlight::default();
    let work = async |network: &Network| {
        let (store, field) = reach::store(network, &args.store, &args.common).await?;
        let parts: Vec<_> = args.parts.iter().map(Input::word).collect();
        in_flight.during(true, store.put(field, &parts)).await
    };
    let end = with_node(&args.common, interrupt, work).await?;
    Ok(in_flight.conclude(end))
}

pub(super) async fn remove(args: &Remove, interrupt: &Interrupt) -> anyhow::Result<End> {
    let in_flight = InFlight::default();
    let work = async |network: &Network| {
        let (store, field) = reach::store(network, &args.store, &args.common).await?;
        let key = args.item.as_ref().map(Input::word);
        let was_there = in_flight
            .during(true, store.remove(field, key.as_ref()))
            .await?;
        print([was_there.to_string()])
    };
    let end = with_node(&args.common, interrupt, work).await?;
    Ok(in_flight.conclude(end))
}
