//! Commands that emit events, read clocks, or have the names of methods that handles gained.

#![deny(warnings)]

use std::time::{Duration, Instant, SystemTime};

use mosaik::{Ctx, collections::Map, groups::DeclaredGroup};

mod v1 {
    #[mosaik::group(name = "forms desk", event = u32)]
    #[derive(Debug, Default)]
    pub struct Desk {
        pub orders: u32,
    }

    #[mosaik::group]
    impl Desk {}
}

#[mosaik::group(
    name = "forms desk",
    previous = v1::Desk,
    event = (u64, String),
    upgrade_after = "1h"
)]
#[derive(Debug, Default)]
struct Desk {
    orders: u64,
    #[serde(default)]
    opened: Option<SystemTime>,
}

impl From<v1::Desk> for Desk {
    fn from(old: v1::Desk) -> Self {
        Self {
            orders: old.orders.into(),
            opened: None,
        }
    }
}

#[mosaik::group]
impl Desk {
    #[command]
    fn open(&mut self, ctx: &Ctx) {
        let began = Instant::now();
        if ctx.schema_has("Desk.opened") {
            self.opened = Some(SystemTime::now());
        }
        ctx.emit((self.orders, format!("{:?}", began.elapsed())));
    }

    #[command]
    fn follow(&mut self) {}

    #[query]
    fn leader_term(&self) -> u64 {
        self.orders
    }
}

#[mosaik::replicated(upgrade_after = "1h")]
struct Book {
    orders: Map<u64, String>,
}

#[test]
fn runs() {
    assert_eq!(Desk::options().upgrade_after, Duration::from_secs(3600));
    mosaik::declare::check_declarations().unwrap();
}
