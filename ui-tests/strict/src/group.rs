//! Group declarations under strict lints.

use mosaik::Ctx;

/// A counter.
#[mosaik::group(name = "counter", founders = 3, evict_after = "10s")]
#[derive(Debug, Default)]
pub struct Counter {
    value: u64,
}

#[mosaik::group]
impl Counter {
    /// Adds `amount` and returns the new value.
    #[command]
    pub fn add(&mut self, amount: u64) -> u64 {
        self.value += amount;
        self.value
    }

    #[command]
    fn undocumented(&mut self, ctx: &Ctx) {
        self.value += ctx.index();
    }

    /// Returns the current value.
    #[query]
    #[must_use]
    pub fn value(&self) -> u64 {
        self.value
    }

    /// A deprecated alias of `value`.
    #[deprecated = "use `value`"]
    #[query]
    #[must_use]
    pub fn old(&self) -> u64 {
        self.value
    }
}

/// A generic group that holds an optional value.
#[mosaik::group]
#[derive(Debug, Default)]
pub struct Slot<T> {
    inner: Option<T>,
}

#[mosaik::group]
impl<T> Slot<T> {
    /// Replaces the value.
    #[command]
    pub fn set(&mut self, to: Option<T>) {
        self.inner = to;
    }
}

mod private {
    //! A module that is not public.

    /// A crate-private group.
    #[mosaik::group]
    #[derive(Debug, Default)]
    pub(crate) enum Side {
        #[default]
        Long,
        Short,
    }

    #[mosaik::group]
    impl Side {
        #[command]
        pub(crate) fn turn(&mut self) {
            *self = match self {
                Self::Long => Self::Short,
                Self::Short => Self::Long,
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use mosaik::groups::DeclaredGroup;

    use super::*;

    #[test]
    fn declared_groups_work() {
        assert_eq!(Counter::declaration().name, "counter");
        assert!(Slot::<u8>::declaration().name.ends_with("/Slot<u8>"));
        let mut side = private::Side::default();
        side.turn();
        assert_eq!(format!("{side:?}"), "Short");
    }
}
