//! Topics with one name and different schemas: the error names both locations and the difference.

#![allow(unreachable_pub)]

mod ours {
    #[mosaik::stream(name = "price")]
    pub struct Price {
        pub cents: u64,
    }
}

mod theirs {
    #[mosaik::stream(name = "price")]
    pub struct Price {
        pub cents: u32,
    }
}

#[test]
fn conflicting_topics_are_refused() {
    let _ = (
        ours::Price { cents: 1 }.cents,
        theirs::Price { cents: 1 }.cents,
    );
    let error = mosaik::declare::check_declarations()
        .unwrap_err()
        .to_string();
    for part in [
        "conflict_stream.rs:6",
        "conflict_stream.rs:13",
        "ours::Price",
        "theirs::Price",
    ] {
        assert!(error.contains(part), "{error}");
    }
    assert!(
        error.contains("field `Price.cents` is u64 here and u32 there"),
        "{error}"
    );
}
