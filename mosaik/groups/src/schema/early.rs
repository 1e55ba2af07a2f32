//! Early values: fields and variants that commands have stored before the group's schema has them.
//!
//! Only the members that applied a command with the newer program have its early values. A snapshot
//! cannot hold them, so replicas may differ in them, and they hold the automatic switch back. An ordered switch resets
//! the fields, for which it must rebuild the state. Without early values, the state stays in place.

use std::fmt;

use mosaik_base::{compact::VecMap, error_text::ErrorText, id::PeerId, schema::Losses};

/// What to do about early values.
pub(crate) const ADVICE: &str = "ask `Ctx::schema_has` before a command stores a new field or variant; a restart or \
                                 the switch resets such fields, and such variants make the replicas differ";

/// A member's early values, or the reason why they are not known.
pub type Count = Result<Losses, ErrorText>;

/// The values of one field or variant that commands have stored before the switch, on one member.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EarlyValues {
    /// The member.
    pub peer: PeerId,
    /// The field or variant, such as `Order.memo` or `Side::Short`.
    pub path: String,
    /// The number of values in the member's state. Fields with their default do not count.
    pub count: u64,
}

impl EarlyValues {
    #[doc(hidden)]
    pub fn of(peer: PeerId, losses: Losses) -> impl Iterator<Item = Self> {
        let losses = losses.into_iter();
        losses.map(move |(path, count)| Self { peer, path, count })
    }

    /// Describes the effect of a switch that has succeeded.
    #[doc(hidden)]
    pub fn after_switch(&self) -> String {
        match self.path.contains('.') {
            true => format!("the switch has reset {self}"),
            false => format!("the switch cannot reset {self}, so the replicas may differ"),
        }
    }
}

impl fmt::Display for EarlyValues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.count;
        let path = self.path.escape_debug();
        let peer = self.peer.short();
        let plural = if count == 1 { "" } else { "s" };
        write!(f, "{count} early value{plural} of `{path}` on {peer}")
    }
}

/// The last count of each member that has early values, or whose count has failed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EarlyCounts(VecMap<PeerId, Count>);

impl EarlyCounts {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn get(&self, peer: &PeerId) -> Count {
        self.0.get(peer).cloned().unwrap_or(Ok(Losses::new()))
    }

    pub fn set(&mut self, peer: PeerId, count: Count) {
        if count.as_ref().is_ok_and(Losses::is_empty) {
            self.0.remove(&peer);
        } else {
            self.0.insert(peer, count);
        }
    }

    pub fn retain(&mut self, is_present: impl Fn(&PeerId) -> bool) {
        self.0.retain(|peer, _| is_present(peer));
    }

    /// The lines for `explain()`.
    pub fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        for (peer, count) in self.0.clone() {
            match count {
                Ok(losses) => notes.extend(
                    EarlyValues::of(peer, losses)
                        .map(|values| format!("the automatic switch is held back by {values}")),
                ),
                Err(why) => notes.push(format!(
                    "the automatic switch waits until {} has counted its early values: {}",
                    peer.short(),
                    why.escape_debug()
                )),
            }
        }
        if self.0.values().any(Result::is_ok) {
            notes.push(ADVICE.into());
        }
        notes
    }
}
