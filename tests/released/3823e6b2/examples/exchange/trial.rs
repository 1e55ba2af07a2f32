//! Makes up orders, and checks the exchange afterwards.

use std::{
    collections::BTreeSet,
    ops::Range,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Error, Result, ensure};
use mosaik::Network;

use crate::{
    table::Table,
    venue::{
        self, Account, Accounts, Asset, Balance, Balances, CASH, Gateway, Market, Order, Trade,
    },
};

const OWNERS: [Account; 4] = [0, 1, 2, 3];
/// Each owner begins with this amount of each asset.
const FUNDS: u64 = 1_000_000_000;
const MARKETS: u64 = 20;
/// The number of orders between the openings of two markets.
const OPENING: u64 = 3;
const PAUSE: Duration = Duration::from_millis(25);
const PATIENCE: Duration = Duration::from_secs(60);

/// Places the orders one after another. The ids may repeat those of an earlier run, but leave no gap.
pub(crate) async fn trade(network: &Network, ids: Range<u64>) -> Result<()> {
    let (accounts, gateway) = (Accounts::connect(network), Gateway::client(network));
    retry(async || Ok(accounts.issue(CASH, OWNERS.into(), FUNDS).await?)).await?;
    for id in ids {
        let newest = MARKETS.min(1 + id / OPENING);
        if id == (newest - 1) * OPENING {
            retry(async || venue::list(network, newest, &OWNERS, FUNDS).await).await?;
        }
        let order = order(id, newest);
        let answer = retry(async || gateway.place(order).await?.map_err(Error::msg)).await?;
        ensure!(answer == Ok(id + 1), "order {id} got the answer {answer:?}");
        println!("placed {id}");
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

/// The id decides the order, so the orders that a restore has undone make the same trades again.
fn order(id: u64, markets: u64) -> Order {
    let bits = id.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let bits = (bits ^ (bits >> 31)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let [owner, asset, side, price, quantity, ..] = bits.to_be_bytes().map(u64::from);
    Order {
        account: OWNERS[owner as usize % OWNERS.len()],
        id,
        asset: 1 + asset % markets,
        buys: side % 2 == 0,
        price: 98 + price % 5,
        quantity: 1 + quantity % 9,
    }
}

/// Waits until the accounts, the markets, the feed and the files agree.
pub(crate) async fn check(network: &Network, dir: &str) -> Result<()> {
    retry(async || compare(network, dir).await).await
}

async fn compare(network: &Network, dir: &str) -> Result<()> {
    let statement = Accounts::connect(network).statement().await?;
    let (balances, accepted, settled) = statement.context("the accounts still send")?;
    let markets = Market::keyed(network);
    let assets = markets.keys().await?;
    let (mut open, mut arrived, mut matched) = (Vec::new(), 0, 0);
    for &asset in &assets {
        let statement = markets.get(asset).statement().await?;
        let book = statement.with_context(|| format!("market {asset} still sends"))?;
        open.extend(book.0);
        arrived += book.1;
        matched += book.2;
    }
    ensure!(
        arrived == accepted,
        "{arrived} of {accepted} orders arrived"
    );

    let (mut feed, mut trades) = (Trade::consumer(network), Vec::new());
    while let Some((trade, _)) = feed.recv_stored().await? {
        trades.push(trade);
    }
    let lines = Vec::from_iter(trades.iter().map(|it| format!("{it:?}")));
    let rows = BTreeSet::from_iter(lines.clone());
    let counts = [settled, lines.len(), rows.len()];
    ensure!(
        counts == [matched; 3],
        "{matched} trades, but {counts:?} are settled, published and distinct"
    );
    let expected = replay(&assets, &trades, &open).context("an asset or an owner is unknown")?;
    ensure!(balances == expected, "{balances:?} is not {expected:?}");

    let audit = Table::open(dir, "audit")?.rows()?;
    let audited = audit.iter().filter_map(|it| it.rsplit('\t').next());
    ensure!(audited.eq(&lines), "`audit` differs from the feed");
    for name in ["trades", "payouts"] {
        let stored = BTreeSet::from_iter(Table::open(dir, name)?.rows()?);
        ensure!(stored == rows, "`{name}` differs from the feed");
    }
    let markets = assets.len();
    println!("all agree: {markets} markets, {accepted} orders, {settled} trades");
    Ok(())
}

/// The balances that follow from the trades and the open orders. They conserve each asset.
fn replay(assets: &[Asset], trades: &[Trade], open: &[Order]) -> Option<Balances> {
    let (mut balances, total) = (Balances::new(), FUNDS);
    for &asset in assets.iter().chain([&CASH]) {
        balances.extend(OWNERS.map(|owner| ((owner, asset), Balance { total, held: 0 })));
    }
    for it in trades {
        let payment = (it.buyer, it.seller, CASH, it.price * it.quantity);
        for (from, to, asset, amount) in [payment, (it.seller, it.buyer, it.asset, it.quantity)] {
            balances.get_mut(&(from, asset))?.total -= amount;
            balances.get_mut(&(to, asset))?.total += amount;
        }
    }
    for order in open {
        let (asset, amount) = order.holds()?;
        balances.get_mut(&(order.account, asset))?.held += amount;
    }
    Some(balances)
}

async fn retry<T>(attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    loop {
        match tokio::time::timeout(PATIENCE, attempt()).await? {
            Err(error) if began.elapsed() < PATIENCE => eprintln!("trying again: {error}"),
            result => return result,
        }
        tokio::time::sleep(10 * PAUSE).await;
    }
}
