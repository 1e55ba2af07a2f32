//! The contents of a watched collection, as the frames that list them. A clone is cheap, and shares those frames.

use std::sync::Arc;

use bytes::Bytes;
use imbl::{OrdMap, Vector};
use mosaik::dynamic::JsonText;
use serde_json::Value;

use super::frames::frame;
use crate::{
    memory::{self, MAX_BUFFERS, charged},
    problem::{Code, Problem},
};

/// The frames from `reset` to `listed`.
pub(super) type Listing = Box<dyn Iterator<Item = Bytes> + Send>;

#[derive(Clone, Default)]
pub(super) struct Mirror {
    /// The frame that has set each key. A collection without keys has the key `null`.
    by_key: OrdMap<Arc<str>, Bytes>,
    /// The JSON of each element of a vector. No frame can be kept, because the indices move.
    by_index: Vector<Bytes>,
}

impl Mirror {
    /// Applies one line of a watch, whose frame is `text`.
    pub(super) fn apply(&mut self, change: &JsonText, text: &Bytes) -> Result<(), Problem> {
        if memory::used() > MAX_BUFFERS / 4 * 3 {
            let why = "the gateway's buffers have no room for the contents of the collection";
            return Err(Code::Busy.because(why));
        }
        let verb = part(change, "change");
        let verb = verb.as_str().unwrap_or_default();
        let key = || part(change, "key").to_string();
        let applied = match (verb, index_of(&part(change, "index"))) {
            ("cleared", _) => {
                *self = Self::default();
                Some(())
            }
            (_, Some(index)) => self.apply_at(verb, index, change),
            ("set", None) => {
                self.by_key.insert(key().into(), text.clone());
                Some(())
            }
            ("removed" | "expired" | "evicted", None) => {
                self.by_key.remove(key().as_str());
                Some(())
            }
            _ => None,
        };
        let why = || format!("the change `{verb}` does not fit the contents");
        applied.ok_or_else(|| Code::Failed.because(why()))
    }

    fn apply_at(&mut self, verb: &str, index: usize, change: &JsonText) -> Option<()> {
        let elements = &mut self.by_index;
        let value = || Some(charged(String::from(change.get("value")?)));
        let len = elements.len();
        match verb {
            "set" if index < len => drop(elements.set(index, value()?)),
            // A listing sets each next index.
            "set" | "inserted" if index <= len => elements.insert(index, value()?),
            "removed" if index < len => drop(elements.remove(index)),
            "swapped" if index < len => {
                let other = index_of(&part(change, "with")).filter(|other| *other < len)?;
                elements.swap(index, other);
            }
            "truncated" => elements.truncate(index.min(len)),
            _ => return None,
        }
        Some(())
    }

    pub(super) fn into_listing(self) -> Listing {
        let elements = self.by_index.into_iter().enumerate().map(|(index, value)| {
            let value = String::from_utf8_lossy(&value);
            let change = format!(r#"{{"change":"set","index":{index},"value":{value}}}"#);
            frame("", None, &change)
        });
        let items = self.by_key.into_iter().map(|(_, text)| text);
        let [reset, listed] = ["reset", "listed"].map(|name| [frame(name, None, "{}")]);
        Box::new(reset.into_iter().chain(items).chain(elements).chain(listed))
    }
}

/// Parses one member of a change. An absent member is `null`.
pub(super) fn part(change: &JsonText, name: &str) -> Value {
    change.get(name).map_or(Value::Null, |text| text.to_value())
}

fn index_of(value: &Value) -> Option<usize> {
    value.as_u64()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The `value` of each item that is left after the changes.
    fn values_after(changes: Value) -> Option<Vec<Value>> {
        let mut mirror = Mirror::default();
        for change in changes.as_array().unwrap() {
            let text = frame("", None, &change.to_string());
            mirror.apply(&change.clone().into(), &text).ok()?;
        }
        let items = mirror.into_listing().filter_map(|text| {
            let change: Value = serde_json::from_slice(text.strip_prefix(b"data: ")?).unwrap();
            Some(change["value"].clone())
        });
        Some(items.collect())
    }

    #[test]
    fn listing_shows_the_result_of_all_changes() {
        let of_map = json!([
            { "change": "set", "key": "a", "value": 1 },
            { "change": "set", "key": [1], "value": 2 },
            { "change": "set", "key": "a", "value": 3 },
            { "change": "expired", "key": [1] },
        ]);
        assert_eq!(values_after(of_map).unwrap(), [3]);
        let of_lock = json!([{ "change": "set", "value": 1 }, { "change": "expired" }]);
        assert!(values_after(of_lock).unwrap().is_empty());
        let of_vector = json!([
            { "change": "set", "index": 0, "value": 1 },
            { "change": "set", "index": 1, "value": 2 },
            { "change": "inserted", "index": 0, "value": 3 },
            { "change": "inserted", "index": 3, "value": 4 },
            { "change": "swapped", "index": 0, "with": 2 },
            { "change": "removed", "index": 1 },
            { "change": "set", "index": 0, "value": 5 },
            { "change": "truncated", "index": 2 },
        ]);
        assert_eq!(values_after(of_vector).unwrap(), [5, 3]);
        assert_eq!(
            values_after(json!([{ "change": "removed", "index": 0 }])),
            None
        );
    }
}
