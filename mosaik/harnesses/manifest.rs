//! The harness for the manifest of a backup.

use mosaik_base::fuzz::harness;

use super::{Gaps, Links, Manifest, Saved, Segments, file_name};

harness!("json", manifest, || vec![seed()]);

#[cfg(test)]
mosaik_base::fuzz::formats::pin_json!("backups/manifest": Manifest);

// The checksum covers the text, so here the order of the fields matters too.
#[cfg(test)]
mosaik_base::fuzz::formats::pin_layouts!("backups/manifest with its checksum": seed);

fn seed() -> Vec<u8> {
    let saved = Saved {
        group: "../orders\n".into(),
        file: file_name("../orders\n"),
        charter: "01".repeat(16),
        version: 7,
        bytes: u64::MAX,
        digest: "02".repeat(32),
        current: true,
        plain: false,
        contradicted: false,
        segments: Some(Segments { count: 2, bytes: 9 }),
        types: Some(Saved::encode_schema(&Default::default()).unwrap()),
    };
    let gaps = Gaps {
        skipped: ["old".into()].into(),
        ..Gaps::default()
    };
    let link = r#"{"from":"a","outbox":"o","to":"b","sender":{"dropped":1,"last":3,"stamp":"7"},"receiver":{"number":2,"stamp":"7"}}"#;
    let links = Links {
        outboxes: vec![serde_json::from_str(link).unwrap()],
        ..Links::default()
    };
    let seed = Manifest::new("shop", 1, vec![saved], gaps, links).unwrap();
    serde_json::to_vec(&seed).unwrap()
}

fn manifest(bytes: &[u8]) -> Option<()> {
    let unrepaired = Manifest::parse(bytes);
    let sealed = serde_json::from_slice::<Manifest>(bytes)
        .ok()?
        .sealed()
        .unwrap();
    assert!(unrepaired.ok().is_none_or(|manifest| manifest == sealed));
    let parsed = Manifest::parse(&serde_json::to_vec(&sealed).unwrap()).ok()?;
    for saved in &parsed.groups {
        drop(saved.schema());
        assert!(!saved.file.contains(['/', '\\']) && !saved.line().contains(char::is_control));
    }
    Some(())
}
