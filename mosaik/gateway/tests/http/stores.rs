//! The pages of collections, and the conditions on their values.

use std::{collections::BTreeSet, thread};

use serde_json::{Value, json};

use crate::{
    client::Request,
    site::{Gateway, Site},
};

const INVALID: &str = "400 invalid did_not_run";
const FAILED: &str = "412 condition_failed did_not_run";

fn shop(gateway: &Gateway, verb: &str, path: &str) -> Request {
    gateway.request(&format!("{verb} stores/shop/{path}"))
}

/// Reads all pages of a path with a query, and calls `between` after each but the last.
fn all_pages(gateway: &Gateway, path: &str, mut between: impl FnMut(&[Value])) -> Vec<Value> {
    let mut items = Vec::new();
    let mut after = String::new();
    loop {
        let page = shop(gateway, "GET", &format!("{path}{after}")).ok();
        let new = page["items"].as_array().unwrap();
        items.extend_from_slice(new);
        assert_eq!(page["more"], page["next"].is_string());
        let Some(next) = page["next"].as_str() else {
            return items;
        };
        after = format!("&after={next}");
        between(new);
    }
}

#[test]
fn pages_of_a_changing_map_list_each_remaining_key_once() {
    let site = Site::start();
    let gateway = site.ready_gateway();
    let fill = gateway.post("services/desk/call/fill", json!({ "from": 0, "to": 500 }));
    assert_eq!(fill.ok(), true);
    let mut pages = 0;
    let items = all_pages(&gateway, "stock/items?limit=30", |page| {
        assert_eq!(page.len(), 30);
        pages += 1;
        // The cursor's own key goes, and a new key comes.
        let last = page[29]["key"].as_str().unwrap();
        shop(&gateway, "DELETE", &format!("stock/items/{last}")).ok();
        let new = format!("stock/items/new{pages}");
        shop(&gateway, "PUT", &new).json(1).ok();
    });
    let keys = BTreeSet::from_iter(items.iter().map(|item| item["key"].as_str().unwrap()));
    assert_eq!(keys.len(), items.len());
    assert!((0..500).all(|key| keys.contains(key.to_string().as_str())));
}

#[test]
fn ordered_collections_have_pages_and_ranges() {
    let site = Site::start();
    let gateway = site.ready_gateway();
    gateway.post("services/desk/call/arrange", "").ok();
    let shelf = |row: u8| format!("%5B{row},%22%22%5D");
    for row in [10, 9, 200, 2] {
        let path = format!("shelves/items/{}", shelf(row));
        shop(&gateway, "PUT", &path).json("\"Buy\"").ok();
    }
    let listed = |path: &str, pointer: &str| {
        let items = all_pages(&gateway, path, |_| {});
        Value::from_iter(items.iter().map(|item| item.pointer(pointer).cloned()))
    };
    let range = format!("shelves/items?limit=1&from={}&to={}", shelf(9), shelf(200));
    let inverted = format!("shelves/items?from={}&to={}", shelf(200), shelf(9));
    for (path, pointer, expected) in [
        ("shelves/items?limit=2", "/key/0", json!([2, 9, 10, 200])),
        (&range, "/key/0", json!([9, 10])),
        (&inverted, "", json!([])),
        ("log/items?limit=2", "", json!([0, 1, 2, 3, 4])),
        ("log/items?limit=1&from=1&to=3", "", json!([1, 2])),
        (
            "waiting/items?limit=1",
            "/key",
            json!(["0", "2", "4", "1", "3"]),
        ),
    ] {
        assert_eq!(listed(path, pointer), expected, "{path}");
    }
    assert_eq!(
        all_pages(&gateway, "members/items?limit=2", |_| {}).len(),
        5
    );

    for path in [
        "stock?limit=1",
        "stock/items/a?after=b",
        "stock/items?from=a",
        "stock/items?limit=0",
        "stock/items?offset=5",
        "stock/items?after=AQFh",
        "stock/items?after=%2F",
        "shelves/items?from=a",
        "waiting/items?to=a",
        "motto/items",
    ] {
        shop(&gateway, "GET", path).fails(INVALID);
    }
    let keys = gateway.request("GET groups/market/keys?limit=1");
    keys.fails(INVALID);
    shop(&gateway, "GET", "stock?_=1").ok();
}

#[test]
fn write_with_a_false_condition_changes_nothing() {
    let site = Site::start();
    let gateway = site.ready_gateway();
    for path in ["stock/items/figs", "motto"] {
        let get = || shop(&gateway, "GET", path);
        let put = |value: &str| shop(&gateway, "PUT", path).json(json!(value));
        let delete = || shop(&gateway, "DELETE", path);
        let etag = || get().send().header("etag").unwrap().to_owned();

        put("1").header("If-Match", "*").fails(FAILED);
        put("1").header("If-None-Match", "*").ok();
        let first = etag();
        put("2").header("If-None-Match", "*").fails(FAILED);
        put("2").header("If-None-Match", &first).fails(FAILED);
        for other in ["\"other\"", &format!("W/{first}")] {
            put("2").header("If-Match", other).fails(FAILED);
            delete().header("If-Match", other).fails(FAILED);
        }
        put("2").header("If-Match", "unquoted").fails(INVALID);
        assert_eq!(get().ok(), "1");
        assert_eq!(get().header("If-None-Match", &first).send().status, 304);

        // An equal value gets a new version too.
        put("1").header("If-Match", &first).ok();
        put("3").header("If-Match", &first).fails(FAILED);
        get().header("If-Match", &first).fails(FAILED);
        let list = format!("{first}, \"a,b\", {}", etag());
        put("3").header("If-Match", &list).ok();
        let dated = || put("4").header("If-Unmodified-Since", "Sat, 29 Oct 1994 19:43:31 GMT");
        dated().fails(INVALID);
        dated().header("If-Match", &first).fails(FAILED);
        dated().header("If-Match", &etag()).ok();
        put("4").header("If-Match", "*").ok();
        assert_eq!(get().ok(), "4");
        assert_eq!(delete().header("If-Match", &etag()).ok(), true);
        assert_eq!(delete().header("If-None-Match", "*").ok(), false);
    }

    let member = "members/items/67e55044-10b1-426f-9247-bb680e5fe0c8";
    for request in [
        shop(&gateway, "PUT", member),
        shop(&gateway, "GET", "stock"),
        gateway.till("note", r#"{"text":"a"}"#),
        gateway.post("topics/trades", r#"{"market":"ETH","cents":1}"#),
    ] {
        request.header("If-Match", "*").fails(INVALID);
    }
}

#[test]
fn concurrent_increments_with_if_match_lose_no_update() {
    let site = Site::start();
    let gateway = site.ready_gateway();
    let item = |verb| shop(&gateway, verb, "stock/items/figs");
    item("PUT").json(0).ok();
    let increment = |get: Request, put: Request| loop {
        let read = get.clone().send();
        let put = put.clone().header("If-Match", read.header("etag").unwrap());
        let count: u64 = read.ok().as_str().unwrap().parse().unwrap();
        match put.json(count + 1).send().status {
            200 => return,
            status => assert_eq!(status, 412),
        }
    };
    thread::scope(|scope| {
        for _ in 0..12 {
            let [get, put] = ["GET", "PUT"].map(item);
            scope.spawn(move || increment(get, put));
        }
    });
    assert_eq!(item("GET").ok(), "12");
}
