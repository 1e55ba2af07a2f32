//! The harness for announcements on a LAN.

use std::sync::LazyLock;

use mosaik_base::{
    fuzz::{harness, samples},
    id::NetworkId,
    wire,
};

use super::{Key, Keys, Listed};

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

#[cfg(feature = "test-support")]
mosaik_base::fuzz::formats::pin_types!("discovery/announcement on a LAN": Listed);

#[cfg(feature = "test-support")]
mosaik_base::fuzz::formats::pin_layouts!("discovery/sealed announcement on a LAN": sealed);

#[cfg(feature = "test-support")]
fn sealed() -> Vec<u8> {
    let keys = Keys {
        own: Key::new(NetworkId::from_name("network"), Some("secret")),
        also_opened: Vec::new(),
    };
    let listed = Listed {
        peer: mosaik_base::id::PeerId::from_bytes([1; 32]),
        v4: 300,
        v6: 301,
        external: Default::default(),
    };
    let sealed = keys.own.seal(&listed, [2; 24]);
    assert_eq!(keys.open(&sealed), Some(listed));
    sealed
}
