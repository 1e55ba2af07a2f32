//! Copies trades to PostgreSQL for reporting. `schema.sql` creates the table.

use std::time::Duration;

use anyhow::Context as _;
use mosaik::outbox::EffectKey;
use sqlx::{PgConnection, PgPool, postgres::PgPoolOptions};

use crate::ledger::Trade;

/// Connects on first use, so that a node can start and trade while the database is down.
pub fn pool(url: &str) -> anyhow::Result<PgPool> {
    PgPoolOptions::new()
        // Shorter than the effect's `timeout`, so that the log names the connection as the cause.
        .acquire_timeout(Duration::from_secs(10))
        // After a failover, the former primary still answers the pool's usual ping, but rejects
        // each insert. Drop such connections, so that a new one looks the host name up again.
        .test_before_acquire(false)
        .before_acquire(|connection, _| Box::pin(is_writable(connection)))
        .connect_lazy(url)
        .context("DATABASE_URL is invalid")
}

async fn is_writable(connection: &mut PgConnection) -> sqlx::Result<bool> {
    sqlx::query_scalar("SELECT current_setting('transaction_read_only') = 'off'")
        .fetch_one(connection)
        .await
}

/// The ledger's effect. It runs on the leader, with the pool that `main` passed to `resource`.
///
/// If a leader crashes just after the insert, the next leader calls this function again with the
/// same `key`. The primary key makes that second insert harmless.
pub async fn insert_trade(key: EffectKey, trade: Trade, pool: &PgPool) -> anyhow::Result<()> {
    sqlx::query(
        "INSERT INTO trades (effect_key, order_id, account, symbol, quantity, cost)
         VALUES ($1, $2, $3, $4, $5, $6)
         ON CONFLICT (effect_key) DO NOTHING",
    )
    .bind(key.to_string())
    .bind(trade.order.id)
    .bind(trade.order.account)
    .bind(trade.order.symbol)
    .bind(trade.order.quantity)
    .bind(trade.cost)
    .execute(pool)
    .await?;
    Ok(())
}
