//! `cfg_attr` around the attribute, and around the derives above it.

#[cfg(test)]
use serde::{Deserialize, Serialize};

#[derive(Clone, serde::Serialize, serde::Deserialize)]
#[cfg_attr(test, mosaik::stream(name = "conditional attribute"))]
struct Attribute(u64);

#[cfg_attr(not(target_os = "none"), derive(Serialize, Deserialize))]
#[cfg_attr(test, serde(rename_all = "UPPERCASE"))]
#[mosaik::stream]
struct Derived {
    size: u64,
}

#[cfg_attr(target_os = "none", derive(Clone, Serialize, Deserialize))]
#[mosaik::stream]
struct NotDerived(u64);

#[cfg_attr(test, cfg_attr(false, derive(Clone)), derive(Serialize))]
#[cfg_attr(false, cfg_attr(test, derive(Deserialize)))]
#[mosaik::stream]
struct Nested(u64);

#[cfg_attr(test, doc = "é", derive(Clone), mosaik::stream, derive(Serialize))]
struct InOneList(u64);

#[cfg_attr(test, derive(Clone, Default, Serialize, Deserialize))]
#[cfg_attr(test, mosaik::group)]
struct ConditionalState(u64);

#[cfg_attr(test, mosaik::group)]
impl ConditionalState {
    #[command]
    fn clear(&mut self) {}
}

#[test]
fn each_trait_is_derived_once_under_any_condition() {
    fn check<T: Clone + Serialize + for<'a> Deserialize<'a>>(json: &str) {
        let value: T = serde_json::from_str(json).unwrap();
        assert_eq!(serde_json::to_string(&value).unwrap(), json);
    }
    check::<Derived>(r#"{"SIZE":1}"#);
    check::<(Attribute, NotDerived, Nested, InOneList, ConditionalState)>("[1,2,3,4,5]");
}
