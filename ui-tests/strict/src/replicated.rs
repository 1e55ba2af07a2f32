//! Store declarations under strict lints.

use mosaik::collections::{Map, Vec};

/// A book of orders.
#[mosaik::replicated(name = "book", founders = 3, evict_after = "10s")]
#[derive(Debug)]
pub struct Book {
    /// Orders by id.
    pub orders: Map<u64, u64>,
    /// A deprecated collection.
    #[deprecated = "use `orders`"]
    pub old: Map<u64, u64>,
    trades: Vec<u64>,
}

/// A generic store with a single collection.
#[mosaik::replicated]
#[derive(Debug)]
pub struct Prices<T>(Map<T, u64>);

mod private {
    //! A module that is not public.

    use mosaik::collections::Cell;

    /// A crate-private store.
    #[mosaik::replicated]
    pub(crate) struct Flag {
        pub(super) set: Cell<bool>,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn declared_stores_compile() {
        let _ = (Book::writer, BookWriter::clone, Prices::<u8>::reader);
        let _ = |book: &BookReader, flag: &private::FlagReader| (book.trades.len(), flag.set.get());
    }
}
