//! The HTTP API. Any node can serve any request, because the handles forward writes to the leader.

use axum::{
    Json, Router,
    extract::{Path, Query, State},
    http::{HeaderMap, StatusCode},
    response::{
        IntoResponse, Response,
        sse::{Event, KeepAlive, Sse},
    },
    routing::{get, post, put},
};
use mosaik::{GroupError, Network, topics::ReadError};
use serde::Deserialize;
use uuid::Uuid;

use crate::{
    ledger::{self, Account, Deposit, Ledger, LedgerGroup, Order, Rejection, Trade},
    prices::{Prices, PricesWriter, Quote},
};

/// Makes this node a member of the ledger and the price list, and returns the routes that use them.
pub fn router(network: &Network) -> Router {
    Router::new()
        .route("/prices/{symbol}", put(set_price))
        .route("/deposits", post(deposit))
        .route("/orders", post(buy))
        .route("/accounts/{id}", get(account))
        .route("/trades", get(trades))
        .route("/version", get(env!("CARGO_PKG_VERSION")))
        .with_state(App {
            network: network.clone(),
            ledger: Ledger::join(network),
            prices: Prices::writer(network),
        })
}

#[derive(Clone)]
struct App {
    network: Network,
    ledger: LedgerGroup,
    prices: PricesWriter,
}

type Reply<T> = Result<Json<T>, ApiError>;

async fn set_price(
    State(app): State<App>,
    Path(symbol): Path<String>,
    Json(quote): Json<Quote>,
) -> Reply<Quote> {
    ledger::check_symbol(&symbol)?;
    ledger::check_amount(quote.price)?;
    app.prices.by_symbol.insert(symbol, quote.clone()).await?;
    Ok(Json(quote))
}

async fn deposit(State(app): State<App>, Json(deposit): Json<Deposit>) -> Reply<Account> {
    // The first `?` is for a failure of the cluster, the second for the command's own rejection.
    Ok(Json(app.ledger.deposit(deposit).await??))
}

async fn buy(State(app): State<App>, Json(order): Json<Order>) -> Reply<Trade> {
    // A store is read locally. Without `refresh`, we could miss a price just set on another node.
    app.prices.by_symbol.refresh().await?;
    let quote = app.prices.by_symbol.get(&order.symbol);
    let quote = quote.ok_or(ApiError::NotFound("unknown_symbol"))?;
    Ok(Json(app.ledger.buy(order, quote).await??))
}

async fn account(State(app): State<App>, Path(id): Path<Uuid>) -> Reply<Account> {
    let account = app.ledger.account(id).await?;
    Ok(Json(account.ok_or(ApiError::NotFound("unknown_account"))?))
}

#[derive(Deserialize)]
struct Resume {
    after: Option<String>,
}

/// Streams trades as server-sent events, from the oldest stored trade or after an event's id.
async fn trades(
    State(app): State<App>,
    Query(resume): Query<Resume>,
    headers: HeaderMap,
) -> Response {
    // A browser that reconnects keeps its first URL, so the header is newer than `?after=`.
    let after = match headers.get("Last-Event-ID") {
        Some(id) if !id.is_empty() => Some(String::from_utf8_lossy(id.as_bytes()).into_owned()),
        _ => resume.after,
    };
    let mut builder = Trade::consumer_builder(&app.network);
    if let Some(id) = after {
        let Ok(position) = id.parse() else {
            return (StatusCode::BAD_REQUEST, Json("invalid_position")).into_response();
        };
        builder = builder.resume(position);
    }
    let events = futures::stream::unfold(Some(builder.build()), |consumer| async {
        let mut consumer = consumer?;
        Some(match consumer.recv().await {
            Ok((trade, position)) => {
                let event = Event::default().id(position.to_string());
                (event.json_data(trade), Some(consumer))
            }
            // The next trades are gone, as after a week offline. Say so, and continue behind them.
            Err(ReadError::Dropped { through } | ReadError::Lost { through }) => {
                consumer.skip_gap();
                let event = Event::default().event("gap").id(through.to_string());
                (Ok(event.data("{}")), Some(consumer))
            }
            // The node is stopping, for example. Say so, and end.
            Err(error) => {
                let mut event = Event::default().event("error");
                if matches!(error, ReadError::OtherHistory) {
                    // A restore has voided the client's id. An empty id makes a browser forget it.
                    event = event.id("");
                }
                (event.json_data(error.to_string()), None)
            }
        })
    });
    Sse::new(events)
        .keep_alive(KeepAlive::default())
        .into_response()
}

enum ApiError {
    NotFound(&'static str),
    Rejected(Rejection),
    Cluster(GroupError),
}

impl From<Rejection> for ApiError {
    fn from(rejection: Rejection) -> Self {
        Self::Rejected(rejection)
    }
}

impl From<GroupError> for ApiError {
    fn from(error: GroupError) -> Self {
        Self::Cluster(error)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        match self {
            Self::NotFound(what) => (StatusCode::NOT_FOUND, Json(what)).into_response(),
            Self::Rejected(why) => (StatusCode::UNPROCESSABLE_ENTITY, Json(why)).into_response(),
            Self::Cluster(error) => {
                tracing::warn!(%error, "request failed");
                (status_of(&error), Json(error.to_string())).into_response()
            }
        }
    }
}

fn status_of(error: &GroupError) -> StatusCode {
    match error {
        // Nothing was applied.
        error if error.is_transient() => StatusCode::SERVICE_UNAVAILABLE,
        // The command may have been applied. A retry is safe only thanks to its idempotency key.
        GroupError::Timeout(_)
        | GroupError::SessionExpired
        | GroupError::Stopped { .. }
        | GroupError::Closed { .. } => StatusCode::SERVICE_UNAVAILABLE,
        // The request uses a field or a command of a release that is not fully deployed yet.
        GroupError::Unsupported(_) => StatusCode::CONFLICT,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
