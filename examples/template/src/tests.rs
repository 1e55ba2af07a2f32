//! Unit tests. A `Lab` runs the ledger in memory, so they need no network, disk or database.

use std::{env, fs};

use anyhow::Result;
use mosaik::{
    ProgramSchemas,
    testing::{Compared, Lab, Now as _, Replay},
};
use rust_decimal::Decimal;
use uuid::Uuid;

use crate::{
    ledger::{Deposit, Ledger, LedgerGroup, Order, Rejection, Trade},
    prices::{Prices, Quote},
};

const ALICE: Uuid = Uuid::from_u128(1);

#[test]
fn filled_order_is_charged_published_and_queued_for_database() -> Result<()> {
    let lab = Lab::new();
    let ledger = ledger_with_cash(&lab, "100")?;

    let trade = ledger.buy(order(1, "3"), quote("0.1")).now()?.unwrap();
    assert_eq!(cash(&ledger)?, decimal("99.7"));

    lab.deliver()?;
    let trades = [trade];
    assert_eq!(lab.published::<Trade>(), trades);
    assert_eq!(lab.messages::<Trade>(&ledger, "to_database"), trades);
    // Replays the commands on other replicas, and fails if one of them diverges.
    Ok(lab.verify()?)
}

#[test]
fn rejected_order_changes_nothing() -> Result<()> {
    let lab = Lab::new();
    let ledger = ledger_with_cash(&lab, "100")?;

    for (order, rejection) in [
        (order(1, "10.0001"), Rejection::InsufficientFunds),
        (order(2, "-1"), Rejection::InvalidAmount),
        (order(3, "0.00001"), Rejection::InvalidAmount),
        (order(4, "1000000001"), Rejection::InvalidAmount),
    ] {
        assert_eq!(ledger.buy(order, quote("10")).now()?, Err(rejection));
    }
    assert_eq!(cash(&ledger)?, decimal("100"));
    assert_eq!(lab.messages::<Trade>(&ledger, "to_database"), []);
    Ok(lab.verify()?)
}

#[test]
fn retried_order_after_restart_is_charged_once() -> Result<()> {
    let lab = Lab::new();
    let ledger = ledger_with_cash(&lab, "100")?;
    let first = ledger.buy(order(1, "2"), quote("10")).now()?;

    lab.restart()?;
    assert_eq!(ledger.buy(order(1, "2"), quote("11")).now()?, first);
    let different = ledger.buy(order(1, "3"), quote("10")).now()?;
    assert_eq!(different, Err(Rejection::IdInUse));
    assert_eq!(cash(&ledger)?, decimal("80"));
    Ok(lab.verify()?)
}

/// Fails if this build could not replace the deployed release one node at a time.
#[test]
fn schemas_fit_deployed_release() -> Result<()> {
    const DEPLOYED: &str = "deployed.schemas";
    let next = ProgramSchemas::default()
        .with_group::<Ledger>()?
        .with_store::<Prices>()?
        .with_durable_topic::<Trade>()?;
    let unlisted = next.unlisted();
    assert!(unlisted.is_empty(), "add {unlisted:?} to the list above");

    if env::var("RECORD_SCHEMAS").as_deref() == Ok("1") {
        fs::write(DEPLOYED, next.encode())?;
    }
    let diff = ProgramSchemas::decode(&fs::read(DEPLOYED)?)?.diff(&next);
    let hint = "If nothing is deployed yet, run `RECORD_SCHEMAS=1 cargo test`.";
    assert!(diff.fits(), "{hint}\n{diff}");
    Ok(())
}

/// Fails if this build gives recorded calls other results than the deployed release did.
#[test]
fn commands_behave_as_recorded() -> Result<()> {
    let path = env::var("RECORDING").unwrap_or_else(|_| "sample.recording".into());
    let report = Replay::<Ledger>::open(path)?.run()?;
    assert!(report.covers(Compared::Results), "{report}");
    Ok(())
}

fn ledger_with_cash(lab: &Lab, amount: &str) -> Result<LedgerGroup> {
    let ledger = lab.group::<Ledger>();
    let deposit = Deposit {
        id: Uuid::nil(),
        account: ALICE,
        amount: decimal(amount),
    };
    ledger.deposit(deposit).now()?.unwrap();
    Ok(ledger)
}

fn cash(ledger: &LedgerGroup) -> Result<Decimal> {
    Ok(ledger.account(ALICE).now()?.unwrap().cash)
}

fn order(id: u128, quantity: &str) -> Order {
    Order {
        id: Uuid::from_u128(id),
        account: ALICE,
        symbol: "ETH".into(),
        quantity: decimal(quantity),
    }
}

fn quote(price: &str) -> Quote {
    Quote {
        price: decimal(price),
    }
}

fn decimal(text: &str) -> Decimal {
    text.parse().unwrap()
}
