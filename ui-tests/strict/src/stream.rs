//! Topic declarations under strict lints.

/// A price.
#[mosaik::stream(name = "price", capacity = 2)]
#[derive(Debug)]
pub struct Price {
    /// The price in cents.
    pub cents: u64,
}

/// A generic topic.
#[mosaik::stream]
#[derive(Debug)]
pub struct Wrap<T> {
    /// The wrapped value.
    pub inner: T,
}

mod private {
    //! A module that is not public.

    /// A crate-private topic.
    #[mosaik::stream]
    #[derive(Debug)]
    pub(crate) enum Side {
        Long,
        Short,
    }
}

#[cfg(test)]
mod tests {
    use mosaik::declare::Declared;

    use super::*;

    #[test]
    fn declared_topics_work() {
        assert_eq!(Price::declaration().name, "price");
        assert!(Wrap::<u8>::declaration().name.ends_with("/Wrap<u8>"));
        let sides = [private::Side::Long, private::Side::Short];
        assert_eq!(format!("{sides:?}"), "[Long, Short]");
    }
}
