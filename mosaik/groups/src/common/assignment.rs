//! The orders of a host to the member of a placed group.

/// Only a member with a generation reads these orders.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Assignment {
    pub gate: Gate,
    /// Whether a drain or a removal waits for the host to move the member away.
    pub is_evicted: bool,
    /// Keeps commands and timers out of the log, while the placer prepares a deletion.
    pub is_frozen: bool,
    /// Whether the member is frozen, and the placer that could end the freeze is offline.
    pub is_in_doubt: bool,
    /// Stops the member at once.
    pub exit: Option<Exit>,
}

/// The rights of a member whose state is empty. A state with commands has passed an open gate, and always serves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Gate {
    #[default]
    Closed,
    /// The member may found the group, and serves nothing.
    MayFound,
    /// The member takes only an import.
    AwaitsImport,
    Open,
}

impl Gate {
    pub(crate) fn is_founded(self) -> bool {
        matches!(self, Self::AwaitsImport | Self::Open)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    Stop,
    /// The stopped member saves its whole log as an export.
    Save,
    /// Like `Save`, but the host may remove the export later.
    SaveExpiring,
    /// The member's answer to `Save` and `SaveExpiring`.
    Saved,
}
