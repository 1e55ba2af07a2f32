//! Maps the paths to their handlers.

use std::{sync::Arc, time::Duration};

use axum::{
    Extension, Router,
    extract::{Request, State},
    http::{HeaderName, Method, header},
    middleware::{Next, from_fn, from_fn_with_state},
    routing::{get, post, put},
};
use tower_http::cors::{AllowHeaders, CorsLayer};

use super::{groups, leases, services, stores, topics};
use crate::{
    conditions::Conditions,
    gateway::Gateway,
    guard, openapi,
    problem::Code,
    request::{Handled, Query, json},
    tokens::Caller,
};

/// The time for which a browser may keep the answer to a preflight request.
const PREFLIGHT_AGE: Duration = Duration::from_secs(600);

pub(crate) fn all(gateway: &Arc<Gateway>) -> Router {
    let wrong_method = async || Code::WrongMethod.because("the route takes other HTTP methods");
    let collection = get(stores::get).put(stores::put).delete(stores::delete);
    let item = get(stores::get_item)
        .put(stores::put_item)
        .delete(stores::delete_item);
    let whole = Router::new()
        .route("/v1/openapi.json", get(document))
        .route("/v1/services/{name}/call/{method}", post(services::call))
        .route("/v1/groups/{name}/call/{method}", post(groups::call))
        .route("/v1/groups/{name}/keys", get(groups::list_keys))
        .route("/v1/groups/{name}/keys/{key}", put(groups::create_key))
        .route(
            "/v1/groups/{name}/keys/{key}/call/{method}",
            post(groups::call),
        )
        .route("/v1/leases/{name}", post(leases::grant))
        .route(
            "/v1/leases/{name}/{lease}",
            post(leases::renew).delete(leases::revoke),
        )
        .route("/v1/topics/{name}", post(topics::publish))
        .route("/v1/topics/{name}/batch", post(topics::publish_batch))
        .route_layer(from_fn(without_paging));
    let paged = Router::new()
        .route("/v1/stores/{name}/{field}/items", get(stores::page))
        .route("/v1/topics/{name}", get(topics::page));
    let conditional = Router::new()
        .route("/v1/stores/{name}/{field}", collection)
        .route("/v1/stores/{name}/{field}/items/{key}", item.clone())
        // The empty string is a key too.
        .route("/v1/stores/{name}/{field}/items/", item)
        .route_layer(from_fn(without_paging));
    let calls = whole
        .merge(paged)
        .route_layer(from_fn(without_conditions))
        .merge(conditional)
        .method_not_allowed_fallback(wrong_method)
        .fallback(async || Code::NotFound.because("`/v1/openapi.json` lists the routes"))
        .layer(from_fn_with_state(gateway.clone(), guard::call));
    let streams = Router::new()
        .route("/v1/groups/{name}/events", get(groups::events))
        .route("/v1/groups/{name}/keys/{key}/events", get(groups::events))
        .route("/v1/stores/{name}/{field}/events", get(stores::events))
        .route("/v1/topics/{name}/events", get(topics::events))
        .route_layer(from_fn(without_conditions))
        .method_not_allowed_fallback(wrong_method)
        .route_layer(from_fn_with_state(gateway.clone(), guard::stream));
    let routes = calls.merge(streams).with_state(gateway.clone());
    if gateway.origins.is_empty() {
        return routes;
    }
    let cors = CorsLayer::new()
        .allow_origin(gateway.origins.clone())
        .allow_methods([Method::GET, Method::POST, Method::PUT, Method::DELETE])
        .allow_headers(AllowHeaders::mirror_request())
        .expose_headers([
            HeaderName::from_static(groups::CURSOR),
            header::ETAG,
            header::RETRY_AFTER,
        ])
        .max_age(PREFLIGHT_AGE);
    routes.layer(cors)
}

/// A client that asks for a page must not take the whole result for that page.
async fn without_paging(request: Request, next: Next) -> Handled {
    Query::of(request.uri()).reject_paging()?;
    Ok(next.run(request).await)
}

/// A request must not run if its condition cannot be checked.
async fn without_conditions(request: Request, next: Next) -> Handled {
    Conditions::reject(request.headers())?;
    Ok(next.run(request).await)
}

async fn document(gateway: State<Arc<Gateway>>, caller: Extension<Arc<Caller>>) -> Handled {
    json(&Box::pin(openapi::document(&gateway, &caller.rules)).await?)
}
