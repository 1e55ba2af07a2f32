//! Finds out whether the consumers of `mosaik pub` need JSON in their own type, or take lines of text.

use std::{cell::Cell, time::Duration};

use futures::future::LocalBoxFuture;
use mosaik_base::{
    id::{PeerId, TopicId},
    rt,
    schema::Schema,
};
use mosaik_net::discovery::Catalog;
use mosaik_streams::ConsumedType;

use super::output::{note, printable};
use crate::{
    dynamic::{Client, ErrorKind},
    network::Network,
};

/// How long a producer of text is held back while no consumer is known.
const FIRST_LOOK: Duration = Duration::from_millis(500);
/// How long a consumer may take to give its type.
const ANSWER_TIME: Duration = Duration::from_secs(3);
/// The pause before a silent consumer is asked again.
const RETRY: Duration = Duration::from_secs(2);

/// Runs the publisher of text. If the consumers turn out to have another type before it has begun, returns that type instead.
pub(super) async fn unless_typed(
    network: &Network,
    topic: &str,
    mut text: LocalBoxFuture<'_, anyhow::Result<()>>,
    has_begun: &Cell<bool>,
) -> anyhow::Result<Option<ConsumedType>> {
    let client = Client::new(network).timeout(ANSWER_TIME);
    let string = *Schema::trace::<String>()?.fingerprint().as_bytes();
    let mut catalogs = network.discovery().watch();
    let mut asked = Vec::new();
    let mut was_silent = false;
    let mut has_warned = false;
    // The fingerprints of the types that read text.
    let mut textual = vec![string];
    loop {
        let mut ended = None;
        tokio::select! {
            biased;
            Some(_) = catalogs.next() => {}
            end = &mut text => ended = Some(end),
            () = rt::sleep(RETRY), if was_silent || !has_warned => {
                if was_silent {
                    asked.clear();
                }
            }
        }
        let consumers = fingerprints(&network.discovery().catalog(), topic);
        if has_begun.get()
            && !has_warned
            && let Some((peer, _)) = consumers.iter().find(|(_, print)| !textual.contains(print))
        {
            note(format_args!(
                "warning: the lines are sent as text, but {} consumes another type, and may get none of them",
                peer.short()
            ));
            has_warned = true;
        }
        if let Some(end) = ended {
            return end.map(|()| None);
        }
        let takes_text = consumers.iter().any(|(_, print)| *print == string);
        if has_begun.get() || takes_text || consumers.is_empty() || consumers == asked {
            continue;
        }
        asked = consumers;
        // The publisher of text rests meanwhile, or it could succeed with only `mosaik sub` as its consumer.
        match client.consumed_type(topic).await {
            Ok(consumed) if consumed.reads_text => {
                textual.push(*consumed.full.schema.fingerprint().as_bytes());
                was_silent = false;
            }
            Ok(consumed) => {
                note(format_args!(
                    "`{topic}` has a type, so each line is read as JSON"
                ));
                return Ok(Some(consumed));
            }
            Err(error) => {
                was_silent = error.kind() == ErrorKind::Unavailable;
                note(printable(&error.to_string()));
            }
        }
    }
}

/// Waits a moment for a consumer, because a typed consumer would log a producer of text as a mistake.
pub(super) async fn any_consumer(network: &Network, topic: &str) {
    let id = TopicId::from_name(topic);
    let deadline = rt::now() + FIRST_LOOK;
    let mut catalogs = network.discovery().watch();
    while let Ok(Some(catalog)) = rt::timeout_at(deadline, catalogs.next()).await {
        if catalog.iter().any(|entry| entry.consumes(id).is_some()) {
            return;
        }
    }
}

fn fingerprints(catalog: &Catalog, topic: &str) -> Vec<(PeerId, [u8; 32])> {
    let id = TopicId::from_name(topic);
    let typed = catalog
        .iter()
        .filter_map(|entry| Some((entry.peer(), entry.consumes(id)?.fingerprint?)));
    typed.collect()
}
