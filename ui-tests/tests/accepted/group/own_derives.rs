//! Derives that are written below the attribute, or skipped.

use serde::{Deserialize, Serialize};

#[mosaik::group]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Derived {
    value: u64,
}

#[mosaik::group]
impl Derived {
    #[command]
    fn set(&mut self, value: u64) -> Self {
        self.value = value;
        self.clone()
    }
}

#[mosaik::group(derive(skip(Clone)))]
#[derive(Debug, Default)]
struct ByHand;

impl Clone for ByHand {
    fn clone(&self) -> Self {
        Self
    }
}

#[mosaik::group]
impl ByHand {}

#[test]
fn runs() {
    assert_eq!(Derived::default().set(3), Derived { value: 3 });
    assert_eq!(format!("{:?}", ByHand.clone()), "ByHand");
}
