//! The table wraps whole shapes, and its groups run in a lab. Here single fields travel as JSON, between nodes.

use alloy_consensus::TxEnvelope;
use mosaik::{Topic as _, json::Json};
use mosaik_tests::simulate;
use rust_decimal::Decimal;

use crate::values::Dice;

#[mosaik::stream]
#[derive(Debug, PartialEq)]
struct Bid {
    #[serde(with = "mosaik::json")]
    transaction: TxEnvelope,
    price: Json<Decimal>,
}

#[mosaik::group(founders = 2)]
#[derive(Default)]
struct Pool {
    transactions: Vec<Json<TxEnvelope>>,
}

#[mosaik::group]
impl Pool {
    #[command]
    fn add(&mut self, transaction: Json<TxEnvelope>) {
        self.transactions.push(transaction);
    }

    #[query]
    fn all(&self) -> Vec<Json<TxEnvelope>> {
        self.transactions.clone()
    }
}

#[test]
fn transactions_pass_stream_and_group() {
    simulate(1, 2, async |fleet| {
        let mut dice = Dice::new(0);
        let sent = dice.envelopes();
        let producer = Bid::producer(&fleet.nodes[0]);
        let mut consumer = Bid::consumer(&fleet.nodes[1]);
        let pools = Vec::from_iter(fleet.nodes.iter().map(Pool::join));
        pools[1].when().online().await;
        for transaction in sent.clone() {
            let price = Json::new(&dice.decimal()).unwrap();
            let bid = Bid { transaction, price };
            producer.send(bid.clone()).await.unwrap();
            assert_eq!(consumer.recv().await.unwrap(), bid);
            pools[1]
                .add(Json::new(&bid.transaction).unwrap())
                .await
                .unwrap();
        }

        let node = fleet.restart(0).await;
        let pool = Pool::join(&node);
        pool.when().online().await;
        let stored = pool.all().await.unwrap();
        let read = stored.iter().map(|transaction| transaction.get().unwrap());
        assert_eq!(Vec::from_iter(read), sent);
    });
}
