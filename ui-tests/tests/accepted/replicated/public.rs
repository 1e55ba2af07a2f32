//! A program can name the generated types in its own types and pass them to functions.

use mosaik::collections::{
    Client, Collection, Connect as _, Map, Reader, Store, Transaction, View, Writer,
    transaction::{MapTransaction, Outcome},
};

#[mosaik::replicated]
struct Balances {
    balances: Map<u32, u64>,
}

/// A private type, used only in private fields of public stores.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Note(String);

#[mosaik::replicated]
pub struct Notes {
    notes: Map<u32, Note>,
}

#[mosaik::replicated]
pub struct NotesBy<K> {
    notes: Map<K, Note>,
}

#[mosaik::replicated]
pub struct OnlyNotes(Map<u32, Note>);

struct Service {
    ledger: BalancesWriter,
    balances: Writer<Map<u32, u64>>,
}

fn debit(balances: &mut MapTransaction<u32, u64>, from: u32, cents: u64) -> Result<u64, String> {
    let balance = balances.get(&from).ok_or("unknown")?;
    let rest = balance.checked_sub(cents).ok_or("too little")?;
    balances.insert(from, rest);
    Ok(rest)
}

impl Service {
    /// Separates the closure's error from the errors of the store.
    async fn debit(&self, from: u32, cents: u64) -> anyhow::Result<Result<u64, String>> {
        let done = self
            .ledger
            .transaction(|ledger| debit(&mut ledger.balances, from, cents));
        match done.await {
            Err(mosaik::GroupError::Aborted(why)) => Ok(Err(why.to_string())),
            done => Ok(Ok(done?)),
        }
    }
}

fn read_only<C: Collection>(reader: Reader<C>) -> Reader<C> {
    reader
}

/// The macro leaves this name to the program.
#[expect(dead_code, reason = "only the name matters")]
struct NotesClient;

fn in_common(store: &Store) -> &str {
    store.name()
}

#[tokio::test]
async fn runs() -> anyhow::Result<()> {
    let network = mosaik::Network::builder("ui-tests public")
        .no_env()
        .offline()
        .build()
        .await?;
    let ledger = Balances::writer(&network);
    ledger.when().online().await;
    let service = Service {
        balances: ledger.balances.clone(),
        ledger,
    };
    assert_eq!(service.debit(1, 5).await?, Err("unknown".into()));
    service.balances.insert(1, 9).await?;
    assert_eq!(service.debit(1, 5).await?, Ok(4));
    assert_eq!(service.debit(1, 5).await?, Err("too little".into()));
    let reader = read_only::<Map<u32, u64>>(Balances::reader(&network).balances);
    let view: View<Map<u32, u64>> = reader.view();
    assert_eq!(view.get(&1), Some(&4));
    assert_eq!(in_common(&reader), in_common(&service.ledger));
    let notes = Notes::writer(&network);
    notes.when().online().await;
    let noted = notes.transaction(|store| {
        store.notes.insert(1, Note("one".into()));
        Some(())
    });
    noted.await?;
    assert_eq!(
        notes.view().notes.get(&1).map(|note| note.0.as_str()),
        Some("one")
    );
    let by = NotesBy::<u64>::builder(&network).founders(1).writer();
    by.when().online().await;
    by.notes.insert(1, Note("one".into())).await?;
    let alone = OnlyNotes::builder(&network).founders(1).writer();
    alone.when().online().await;
    alone.insert(1, Note("one".into())).await?;
    let client: Client<Notes> = Notes::connect(&network);
    assert!(client.notes.contains_key(&1).await?);
    assert_eq!(OnlyNotes::connect(&network).len().await?, 1);
    let _ = |transaction: Transaction<Map<u32, u64>>| drop(transaction);
    assert!(Some(1).into_result().is_ok());
    Ok(())
}
