//! The harness for the summaries of gossip messages.

use iroh_gossip::proto::Message;
use mosaik_base::{
    fuzz::{harness, samples},
    id::PeerId,
    wire,
};

use super::message_limits::MessageSummary;

harness!("frames", summary, samples::<Message<PeerId>>);

/// Each message that iroh-gossip reads must have a summary.
fn summary(bytes: &[u8]) -> Option<()> {
    let summary = MessageSummary::of(bytes);
    let message = wire::decode::<Message<PeerId>>(bytes).ok()?;
    MessageSummary::of(&wire::encode(&message).unwrap()).unwrap();
    summary.ok().map(drop)
}
