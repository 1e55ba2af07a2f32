//! Records the changes that writes make, for the change feeds.

use super::stamp::Stamps;

/// The parts of a store that a write uses besides its own state.
#[derive(Debug)]
pub struct Edit<'a, C> {
    pub(crate) stamps: &'a mut Stamps,
    pub(crate) changes: &'a mut Changes<C>,
}

/// Collects the changes that writes make. If recording is off, the changes are not even
/// constructed.
#[derive(Debug)]
pub(crate) struct Changes<C>(Option<Vec<C>>);

impl<C> Default for Changes<C> {
    fn default() -> Self {
        Self::ignored()
    }
}

impl<C> Changes<C> {
    pub(crate) fn recording() -> Self {
        Self(Some(Vec::new()))
    }

    pub(crate) fn ignored() -> Self {
        Self(None)
    }

    pub(crate) fn edit<'a>(&'a mut self, stamps: &'a mut Stamps) -> Edit<'a, C> {
        Edit {
            stamps,
            changes: self,
        }
    }

    pub(crate) fn is_recording(&self) -> bool {
        self.0.is_some()
    }

    /// Records a change. Calls `change` only if recording is on.
    pub(crate) fn record(&mut self, change: impl FnOnce() -> C) {
        if let Some(recording) = &mut self.0 {
            recording.push(change());
        }
    }

    /// Takes the changes recorded since the last call, oldest first.
    pub(crate) fn take(&mut self) -> Vec<C> {
        self.0.as_mut().map(std::mem::take).unwrap_or_default()
    }
}
