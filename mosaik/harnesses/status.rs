//! The harness for the JSON status of a peer, up to the text that `mosaik status` prints.

use mosaik_base::fuzz::harness;

use super::once::as_text;
use crate::insight::{
    Status, Survey,
    samples::{bank, node, producer},
};

harness!("json", status, || {
    let seed = node(1, |status| {
        status
            .producers
            .push(producer("prices", u64::MAX, u64::MAX));
        status.groups.push(bank(1));
    });
    vec![serde_json::to_vec(&seed.status).unwrap()]
});

fn status(bytes: &[u8]) -> Option<()> {
    let status: Status = serde_json::from_slice(bytes).ok()?;
    let again = serde_json::to_vec(&status).unwrap();
    assert_eq!(serde_json::from_slice::<Status>(&again).unwrap(), status);
    // With two nodes, the counters are added up.
    let nodes = vec![node(1, |sample| *sample = status); 2];
    let text = as_text(&Survey { nodes }, usize::MAX);
    assert!(!text.contains(|c: char| c.is_control() && c != '\n'));
    Some(())
}
