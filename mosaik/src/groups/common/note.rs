//! The states of a member that travel among the notes of its report, whose encoding has no fields for them.

/// A state that code decides on. All other notes are only shown.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Note {
    /// A majority has outvoted the member.
    Repaired,
    /// The member's replay has changed results that a majority had confirmed.
    Changed,
    /// The member lacks files.
    Incomplete,
    /// The member's replica does not run.
    Sick,
    /// The member lacks only a restore. Other versions compare the whole note, so it takes no detail.
    AwaitsRestore,
}

impl Note {
    pub(crate) fn encode(self, detail: &str) -> String {
        format!("{}{detail}", self.tag())
    }

    /// Returns the first note of this kind, and its detail.
    pub(crate) fn find(self, notes: &[String]) -> Option<(&str, &str)> {
        notes
            .iter()
            .find_map(|note| Some((note.as_str(), note.strip_prefix(self.tag())?)))
    }

    /// These texts are part of the wire format.
    fn tag(self) -> &'static str {
        match self {
            Self::Repaired => "repaired since its start",
            Self::Changed => "changed by its restart: ",
            Self::Incomplete => "incomplete: ",
            Self::Sick => "sick: ",
            Self::AwaitsRestore => {
                "`mosaik restore DIR` fills it, and `mosaik restore --lift` starts all waiting groups empty"
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_keep_their_released_forms() {
        let restore = "`mosaik restore DIR` fills it, and `mosaik restore --lift` starts all waiting groups empty";
        let cases = [
            (Note::Repaired, ", x", "repaired since its start, x"),
            (Note::Changed, "x", "changed by its restart: x"),
            (Note::Incomplete, "x", "incomplete: x"),
            (Note::Sick, "x", "sick: x"),
            (Note::AwaitsRestore, "", restore),
        ];
        let notes = cases.map(|(kind, detail, _)| kind.encode(detail));
        for (kind, detail, released) in cases {
            assert_eq!(kind.find(&notes), Some((released, detail)));
        }
    }
}
