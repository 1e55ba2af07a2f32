//! Declarations that change what commands do, and therefore take effect only at a switch.
//!
//! An outbox is an example. A release that adds one has the setting at once, but the group gets it only at its next schema
//! migration, so that all replicas change their behaviour at the same entry.

use std::sync::{Arc, Mutex};

use mosaik_base::{compact::VecMap, rt::lock};

use super::revision::FIRST_REVISION;

/// One declaration of a layer, as a group's schema records it. Spaces separate the parts of its clause, so neither the kind
/// nor a name contains one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    pub kind: String,
    /// The name, followed by its aliases. Never empty.
    pub names: Vec<String>,
    pub values: Vec<u64>,
}

impl Setting {
    /// Writes the setting for a schema. This text is part of the disk format.
    pub(crate) fn clause(&self) -> String {
        let mut clause = format!("with {} {}", self.kind, self.names.join(" "));
        if !self.values.is_empty() {
            clause.push_str(" =");
        }
        clause.extend(self.values.iter().map(|value| format!(" {value}")));
        clause
    }

    /// Reads a [clause](Self::clause).
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (kind, rest) = text.strip_prefix("with ")?.split_once(' ')?;
        let (names, values) = rest.split_once(" = ").unwrap_or((rest, ""));
        let values = values.split_whitespace().map(|value| value.parse().ok());
        Some(Self {
            kind: kind.into(),
            names: names.split(' ').map(Into::into).collect(),
            values: values.collect::<Option<_>>()?,
        })
    }

    /// Identifies the setting within its program.
    pub fn id(&self) -> SettingId {
        let digest = blake3::hash(self.clause().as_bytes());
        SettingId(u64::from_le_bytes(std::array::from_fn(|at| {
            digest.as_bytes()[at]
        })))
    }

    /// Finds the version of this setting that another program has. Its values may differ.
    pub(crate) fn among<'a>(&self, others: &'a [Self]) -> Option<&'a Self> {
        let mut others = others.iter().filter(|other| other.kind == self.kind);
        others.find(|other| self.names.iter().any(|name| other.names.contains(name)))
    }
}

/// A digest of a setting of the local program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SettingId(u64);

/// For each outbox that has dropped messages because the group didn't have it yet, the first and the last log index of such
/// a message.
pub(crate) type EarlySends = VecMap<&'static str, (u64, u64)>;

/// The settings of the running type that are in effect, with the values that the group's schema gives them.
#[derive(Debug)]
pub struct Settings {
    #[doc(hidden)]
    pub revision: u32,
    /// The group's version of each setting, by the id of the running type's version.
    written: VecMap<SettingId, Setting>,
    early_sends: Arc<Mutex<EarlySends>>,
}

impl Settings {
    /// Returns `None` if the running type has no settings, and the group is in its first revision.
    pub(super) fn new(
        running: &[Setting],
        written: &[Setting],
        revision: u32,
        early_sends: &Arc<Mutex<EarlySends>>,
    ) -> Option<Arc<Self>> {
        if running.is_empty() && revision == FIRST_REVISION {
            return None;
        }
        let in_effect = |own: &Setting| Some((own.id(), own.among(written)?.clone()));
        Some(Arc::new(Self {
            revision,
            written: running.iter().filter_map(in_effect).collect(),
            early_sends: early_sends.clone(),
        }))
    }

    #[doc(hidden)]
    pub fn get(&self, id: SettingId) -> Option<&Setting> {
        self.written.get(&id)
    }

    /// Records that the entry at `index` has sent a message to an outbox that the group lacks.
    #[doc(hidden)]
    pub fn note_early_send(&self, field: &'static str, index: u64) {
        let mut all = lock(&self.early_sends);
        let (_, last) = all.entry(field).or_insert_with(|| {
            tracing::warn!(
                outbox = field,
                index,
                "a message is dropped, because the group gets its outbox only at the switch"
            );
            (index, index)
        });
        *last = index.max(*last);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renamed_setting_has_the_written_values() {
        let texts = [
            "with remember old = 5 6",
            "with remember new old = 7 8",
            "with outbox old",
        ];
        let [written, renamed, added] = texts.map(|text| Setting::parse(text).unwrap());
        assert_eq!([&written, &renamed, &added].map(Setting::clause), texts);
        let ids = [renamed.id(), added.id()];
        let settings = Settings::new(&[renamed, added], &[written], 1, &Arc::default()).unwrap();
        assert_eq!(
            ids.map(|id| Some(settings.get(id)?.values[0])),
            [Some(5), None]
        );
    }
}
