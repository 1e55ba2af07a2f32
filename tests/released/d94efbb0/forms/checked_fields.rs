//! Fields that the checks of types must let pass, with their encoding unchanged.

use std::{borrow::Cow, time};

use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize)]
struct Instant(u64);

#[derive(Clone, Serialize, Deserialize)]
struct Cell<T>(T);

#[derive(Clone)]
struct Opaque;

#[derive(Serialize, Deserialize)]
#[serde(remote = "Opaque")]
struct Remote;

#[mosaik::stream]
struct Covered {
    own: Cell<Instant>,
    #[serde(skip)]
    skipped: Option<time::Instant>,
    #[cfg_attr(true, serde(with = "Remote"))]
    with: Opaque,
    #[cfg(false)]
    absent: Missing,
    text: Cow<'static, str>,
    children: Vec<Covered>,
    next: Option<Box<Self>>,
    optional: Option<u8>,
}

#[mosaik::stream]
enum CoveredVariants {
    Plain {
        id: u8,
    },
    Pair(u8, u8),
    #[serde(skip)]
    Skipped(Opaque),
}

#[mosaik::stream]
#[serde(transparent)]
struct TransparentId(u64);

#[mosaik::stream]
#[derive(Clone, Copy)]
#[repr(C, packed)]
struct PackedPair(u8, u64);

#[test]
fn missing_options_are_still_none() {
    let given = r#"{"own":1,"with":null,"text":"a","children":[]"#;
    let covered: Covered = serde_json::from_str(&format!("{given}}}")).unwrap();
    let all = format!(r#"{given},"next":null,"optional":null}}"#);
    assert_eq!(serde_json::to_string(&covered).unwrap(), all);
}
