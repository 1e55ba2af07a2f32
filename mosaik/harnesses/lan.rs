//! The harness for announcements on a LAN.

use std::sync::LazyLock;

use super::{Key, Keys, Listed};
use crate::{
    fuzz::{harness, samples},
    id::NetworkId,
    wire,
};

harness!("records", announcement, samples::<Listed>);

/// Reads the bytes as a sealed announcement, and as its content.
fn announcement(bytes: &[u8]) -> Option<()> {
    static KEYS: LazyLock<Keys> = LazyLock::new(|| Keys {
        own: Key::new(NetworkId::from_name("network"), None),
        also_opened: Vec::new(),
    });
    assert_eq!(KEYS.open(bytes), None);
    let listed: Listed = wire::decode(bytes).ok()?;
    assert_eq!(KEYS.open(&KEYS.own.seal(&listed, [1; 24])), Some(listed));
    Some(())
}
