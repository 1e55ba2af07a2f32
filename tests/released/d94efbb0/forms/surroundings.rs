//! Derives above the attribute, and neighbours that only resemble a mistake.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
/// Documentation may stand in between.
#[mosaik::stream]
struct AllAbove(u64);

const TEXTS: (&str, &str, [char; 3]) = ("\"{ //", r#"" struct Surrounded; \"#, ['"', '\'', '{']);

#[derive(serde::Serialize)]
/* /* Nested. */ #[derive(Deserialize)] */
// #[derive(Clone)]
#[mosaik::stream]
struct HalfAbove(u64);

#[cfg(false)]
struct Surrounded;

#[derive(Clone, Default)]
#[mosaik::group]
struct Surrounded(Vec<HalfAbove>);

#[cfg(false)]
#[mosaik::group]
impl Surrounded {}

#[mosaik::group]
impl Surrounded {
    #[command]
    fn clear(&mut self) {}
}

impl Surrounded {
    fn helper(&self) {}
}

mod other {
    struct Surrounded;

    fn inside() {
        #[derive(Clone, Copy)]
        #[mosaik::stream]
        struct DerivedAboveInFn(u64);
    }
}
