//! Generic parameters, bounds, defaults and `where` clauses. The bounds that the collections need
//! are implied.

use mosaik::{
    Network,
    collections::{Connect as _, Key, Map, Value, Vec},
};

#[mosaik::replicated(name = "book")]
struct Book<K, V = u64, const N: usize = 3>
where
    Self: Sized,
    V: Clone,
{
    orders: Map<K, V>,
    last: Vec<[V; 1]>,
    others: Map<u8, std::vec::Vec<K>>,
}

/// The implied bounds may also be written out.
#[mosaik::replicated]
struct Bounded<K: Key, V: Value> {
    orders: Map<K, V>,
}

async fn first<K: Key>(book: &BookWriter<K>, key: K) -> Result<u64, mosaik::GroupError> {
    let old = book.orders.insert(key.clone(), 7).await?;
    book.transaction(|book| {
        let found = book.orders.get(&key)?;
        book.others.insert(0, vec![key.clone()]);
        old.or(Some(found))
    })
    .await
}

#[tokio::test]
async fn runs() -> anyhow::Result<()> {
    let network = Network::builder("ui-tests replicated generics")
        .no_env()
        .offline()
        .build()
        .await?;
    let book = Book::<String>::writer(&network);
    book.when().online().await;
    assert_eq!(first(&book, "a".into()).await?, 7);
    assert!(book.last.is_empty());
    let client = Book::<String>::connect(&network);
    assert_eq!(client.orders.get(&"a".into()).await?, Some(7));
    let other = Book::<u64, String, 5>::reader(&network);
    assert_ne!(book.name(), other.name());
    assert!(book.name().starts_with("book<"));
    let bounded = Bounded::<u8, u8>::writer(&network);
    bounded.when().online().await;
    bounded.orders.insert(1, 2).await?;
    assert_eq!(bounded.view().orders.get(&1), Some(&2));
    Ok(())
}
