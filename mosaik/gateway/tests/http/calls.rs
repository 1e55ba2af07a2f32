//! Requests with one answer.

use serde_json::{Value, json};

use crate::site::{ALL, Site};

const INVALID: &str = "400 invalid did_not_run";
const NOT_FOUND: &str = "404 not_found did_not_run";
pub(crate) const KEY_REUSED: &str = "409 key_reused unknown";
const ID: &str = "67e55044-10b1-426f-9247-bb680e5fe0c8";

#[test]
fn group_says_whether_each_call_has_run() {
    let mut site = Site::start();
    let gateway = site.ready_gateway();
    let deposit = |key| {
        gateway
            .till("deposit", r#"{"cents":"5"}"#)
            .header("Idempotency-Key", key)
    };
    for (key, balance) in [("a7", "5"), ("\"a7\"", "5"), ("a8", "10")] {
        assert_eq!(deposit(key).ok(), balance);
    }
    for _ in 0..2 {
        assert_eq!(
            gateway.till("tip", "").header("Idempotency-Key", "3").ok(),
            "11"
        );
    }
    let other_amount = gateway.till("deposit", r#"{"cents":"6"}"#);
    other_amount
        .header("Idempotency-Key", "a7")
        .fails(KEY_REUSED);
    let twice = gateway.till("deposit", r#"{"request":"b","cents":1}"#);
    twice.header("Idempotency-Key", "c").fails(INVALID);
    for (method, key, body, balance) in [
        ("deposit", "a7", r#"{"cents":5,"request":"a7"}"#, "5"),
        ("deposit", "a7", "\u{feff}{\"cents\":5}", "5"),
        ("tip", "3", r#"{"number":3}"#, "11"),
    ] {
        let repeated = gateway.till(method, body).header("Idempotency-Key", key);
        assert_eq!(repeated.ok(), balance);
    }
    let unkeyed = gateway.till("withdraw", r#"{"cents":1}"#);
    unkeyed.header("Idempotency-Key", "d").fails(INVALID);
    for body in [
        r#"{"cents":9007199254740992}"#,
        r#"{"cents":1,"x":1}"#,
        "[1]",
        "{",
    ] {
        gateway.till("withdraw", body).fails(INVALID);
    }
    assert_eq!(gateway.till("withdraw", r#"{"cents":1}"#).ok(), "10");
    let short = gateway
        .till("withdraw", r#"{"cents":12}"#)
        .fails("422 method_error ran");
    assert_eq!(short["error"], json!({ "missing": "2" }));
    gateway.till("crash", "").fails("500 failed did_not_run");
    gateway.till("steal", "").fails(NOT_FOUND);

    let mut order =
        json!({ "id": ID, "cents": u64::MAX.to_string(), "placed": "2027-01-01T10:00:00Z" });
    assert_eq!(
        gateway.till("place", json!({ "order": order })).ok(),
        Value::Null
    );
    order["placed"] = "2027-01-01T10:00:00".into();
    gateway
        .till("place", json!({ "order": order }))
        .fails("400 rejected did_not_run");
    order["placed"] = "2027-01-01T10:00:00Z".into();
    assert_eq!(gateway.till("order", "").ok(), order);

    let bid = |key: &str| {
        gateway.post(
            &format!("groups/market/keys/{key}/call/bid"),
            r#"{"price":4}"#,
        )
    };
    assert_eq!(bid("7").ok(), 4);
    bid("8").fails(NOT_FOUND);
    gateway
        .request("PUT groups/market/keys/seven")
        .fails(INVALID);
    gateway.request("PUT groups/market/keys/8").ok();
    assert_eq!(bid("8").ok(), 4);
    assert_eq!(
        gateway.request("GET groups/market/keys").ok(),
        json!(["7", "8"])
    );

    let hasty = site.gateway(&format!("{ALL} --timeout 2"));
    hasty.until_ok(|| hasty.post("services/desk/call/nap", r#"{"millis":0}"#));
    let nap = hasty.post("services/desk/call/nap", r#"{"millis":60000}"#);
    nap.fails("504 in_doubt unknown");
    let long_nap = hasty.post("services/desk/call/long_nap", r#"{"millis":2500}"#);
    long_nap.ok();
    site.node.kill();
    let bid = hasty.post("groups/market/keys/7/call/bid", r#"{"price":4}"#);
    bid.fails("503 unavailable did_not_run");
}

#[test]
fn service_returns_each_kind_of_type_as_it_was_given() {
    let site = Site::start();
    let gateway = site.ready_gateway();
    let call =
        |method: &str, body: Value| gateway.post(&format!("services/desk/call/{method}"), body);
    let mut kinds = json!({
        "flag": true, "small": [255, -1, 7], "wide": ["-1", u128::MAX.to_string(), "0"],
        "ratio": "NaN", "blob": "0x01ff", "digest": format!("0x{}", "ab".repeat(32)),
        "list": [1, 2], "five": [1, 2, 3, 4, 5], "by_number": { "7": "Buy", "8": null },
        "term": { "Sum": ["Zero", { "Number": 0.1 }, { "Pair": [-1, "é"] }] },
        "nothing": null, "ip": "::1", "socket": "10.0.0.1:80", "peer": null, "day": "2027-01-01",
    });
    let echo = call("echo", json!({ "kinds": kinds })).header("Idempotency-Key", "a");
    kinds["count"] = 0.into();
    assert_eq!(echo.ok(), kinds);
    let value = json!({ "any": [1, null] });
    assert_eq!(call("echo_json", json!({ "value": value })).ok(), value);
    let rounded = r#"{"value":100000000000000000001}"#;
    let rounded = gateway.post("services/desk/call/echo_value", rounded);
    rounded.fails("400 rejected did_not_run");
    // Only the method's type decides whether an answer is a `Result`.
    let value = json!({ "Err": 1 });
    assert_eq!(call("echo_value", json!({ "value": value })).ok(), value);
    let tried = call("try_value", json!({ "value": { "inner": value } }));
    assert_eq!(tried.ok(), value);
    call("try_value", json!({ "value": 1 })).fails("422 method_error ran");

    let metadata = || call("metadata", json!({}));
    let tenant = metadata().header("Mosaik-Meta-Tenant", "acme");
    assert_eq!(tenant.ok(), json!({ "tenant": "acme" }));
    metadata().header("Idempotency-Key", "a").fails(INVALID);
    metadata()
        .header("Mosaik-Meta-mosaik.token", "root")
        .fails(INVALID);

    let mut counted = call("count", json!({ "to": 2 })).send();
    assert_eq!([counted.data(), counted.data()], [1, 2]);
    counted.expect("end");
    assert!(counted.event().is_none());
    let refusal = call("count", json!({ "to": 0 })).fails("422 method_error ran");
    assert_eq!(refusal["error"], "count further");
}

#[test]
fn store_writes_single_items_only() {
    let site = Site::start();
    let gateway = site.ready_gateway();
    let shop = |verb: &str, path: &str| gateway.request(&format!("{verb} stores/shop/{path}"));
    // Each text is a key of its own, whatever it would mean in a path or in JSON.
    let keys = ["ETH%2FUSD", "%22a%22", "a", "null", "events", ""];
    for (count, key) in keys.iter().enumerate() {
        shop("PUT", &format!("stock/items/{key}")).json(count).ok();
    }
    for (count, key) in keys.iter().enumerate() {
        assert_eq!(
            shop("GET", &format!("stock/items/{key}")).ok(),
            count.to_string()
        );
    }
    let stock = shop("GET", "stock").ok();
    assert!(
        stock
            .as_array()
            .unwrap()
            .contains(&json!({ "key": "ETH/USD", "value": "0" }))
    );
    assert_eq!(
        [(); 2].map(|()| shop("DELETE", "stock/items/a").ok()),
        [true, false]
    );
    shop("GET", "stock/items/a").fails(NOT_FOUND);
    shop("PUT", "shelves/items/%5B1,%22a%22%5D")
        .json("\"Buy\"")
        .ok();
    assert_eq!(
        shop("GET", "shelves").ok(),
        json!([{ "key": [1, "a"], "value": "Buy" }])
    );
    shop("PUT", &format!("members/items/{ID}")).ok();
    assert_eq!(shop("GET", "members").ok(), json!([ID]));
    shop("PUT", "motto").json("\"figs\"").ok();
    assert_eq!(shop("GET", "motto").ok(), "figs");
    assert_eq!(shop("DELETE", "motto").ok(), true);
    assert_eq!(shop("GET", "motto").ok(), Value::Null);
    assert_eq!(shop("GET", "visits").ok(), "0");

    shop("PUT", "motto").json("1,2").fails(INVALID);
    shop("PUT", "motto")
        .json("\"a\"")
        .header("Idempotency-Key", "a")
        .fails(INVALID);
    shop("DELETE", "stock").fails("405 wrong_method did_not_run");
    gateway
        .post("groups/shop/call/stock.write", "\"Clear\"")
        .fails(NOT_FOUND);
    assert_eq!(
        shop("GET", "stock").ok().as_array().unwrap().len(),
        keys.len() - 1
    );
}

#[test]
fn topic_stores_a_keyed_message_once_and_gives_pages() {
    let site = Site::start();
    let gateway = site.ready_gateway();
    let page = |query: &str| gateway.request(&format!("GET topics/trades?{query}"));
    assert_eq!(page("").ok()["datums"], json!([]));
    let publish = |market: &str, cents: u32| {
        let trade = gateway.post("topics/trades", json!({ "market": market, "cents": cents }));
        trade.header("Idempotency-Key", &cents.to_string()).ok()["position"].clone()
    };
    let positions = [publish("ETH", 1), publish("BTC", 2), publish("ETH", 3)];
    assert_eq!(publish("ETH", 1), positions[0]);

    let cents = |page: &Value| {
        let messages = page["datums"].as_array().unwrap().iter();
        Value::from_iter(messages.map(|message| message["value"]["cents"].clone()))
    };
    let first = page("limit=2").ok();
    assert_eq!(
        (cents(&first), &first["next"]),
        (json!(["1", "2"]), &positions[1])
    );
    let rest = page(&format!("after={}", positions[1].as_str().unwrap())).ok();
    assert_eq!((cents(&rest), &rest["gap"]), (json!(["3"]), &json!(false)));
    assert_eq!(cents(&page("key=BTC").ok()), json!(["2"]));
    let foreign = format!("after=1-{}", "0".repeat(48));
    for query in ["afer=oldest", "after=3", "limit=0"] {
        page(query).fails(INVALID);
    }
    page(&foreign).fails("400 other_history did_not_run");
}

#[test]
fn topic_stores_a_batch_whole_or_not_at_all() {
    let site = Site::start();
    let gateway = site.ready_gateway();
    let trade = |cents: i32| json!({ "market": "ETH", "cents": cents });
    let batch = |body: Value| gateway.post("topics/trades/batch", body);
    let misfit = batch(json!([trade(1), trade(-1)])).fails(INVALID);
    assert!(misfit["detail"].as_str().unwrap().contains("index 1"));
    batch(trade(1)).fails(INVALID);
    batch(vec![trade(1); 4097].into()).fails(INVALID);
    assert_eq!(batch(json!([])).ok()["positions"], json!([]));

    let keyed = || batch(json!([trade(1), trade(2), trade(3)])).header("Idempotency-Key", "a");
    let positions = keyed().ok()["positions"].take();
    assert_eq!(keyed().ok()["positions"], positions);
    let page = gateway.request("GET topics/trades").ok();
    let stored = |pointer| {
        let messages = page["datums"].as_array().unwrap().iter();
        Value::from_iter(messages.map(|message| message.pointer(pointer).cloned()))
    };
    assert_eq!(stored("/position"), positions);
    assert_eq!(stored("/value/cents"), json!(["1", "2", "3"]));
}

#[test]
fn known_key_with_other_messages_is_refused() {
    let site = Site::start();
    let gateway = site.ready_gateway();
    let trade = |cents: &u32| json!({ "market": "ETH", "cents": cents });
    let batch = |key, amounts: &[u32]| {
        let trades = Value::from_iter(amounts.iter().map(trade));
        gateway
            .post("topics/trades/batch", trades)
            .header("Idempotency-Key", key)
    };
    let single = |key, cents| {
        gateway
            .post("topics/trades", trade(&cents))
            .header("Idempotency-Key", key)
    };
    let first = single("a", 1).ok();
    assert_eq!(first["repeated"], false);
    assert_eq!(single("a", 1).ok()["repeated"], true);
    assert_eq!(
        batch("a", &[1]).ok(),
        json!({ "positions": [first["position"]], "repeated": true })
    );
    assert_eq!(batch("b", &[5, 6]).ok()["repeated"], false);
    for reused in [
        single("a", 2),
        batch("a", &[1, 2]),
        single("b", 5),
        batch("b", &[6, 5]),
        batch("b", &[5, 6, 7]),
        batch("b", &[7, 8, 9]),
    ] {
        reused.fails(KEY_REUSED);
    }

    let page = gateway.request("GET topics/trades").ok();
    let messages = page["datums"].as_array().unwrap().iter();
    let stored = Value::from_iter(messages.map(|message| message["value"]["cents"].clone()));
    assert_eq!(stored, json!(["1", "5", "6"]));
}

#[test]
fn topic_is_read_from_a_time_or_from_its_last_messages() {
    let site = Site::start();
    let gateway = site.ready_gateway();
    let page = |query: &str| gateway.request(&format!("GET topics/trades?{query}"));
    let datums = |query: &str| page(query).ok()["datums"].as_array().unwrap().clone();
    for cents in 1..=3 {
        let trade = json!({ "market": "ETH", "cents": cents });
        gateway.post("topics/trades", trade).ok();
    }
    let all = datums("");
    let time = all[2]["time_ms"].as_u64().unwrap();
    let older = all.partition_point(|message| message["time_ms"] != time);
    for (query, skipped) in [
        ("last=2", 1),
        ("last=0", 3),
        ("last=9", 0),
        (&format!("since={time}"), older),
        (&format!("since={}", time + 1), 3),
        ("since=2001-01-01T00:00:00+01:00", 0),
        ("since=9001-01-01T00:00:00Z", 3),
    ] {
        assert_eq!(datums(query), all[skipped..], "{query}");
    }
    for query in [
        "last=-1",
        "last=1&key=ETH",
        "last=1&after=oldest",
        "since=2001-01-01T00:00:00",
        "since=1798761600",
        "since=1798761600000000",
    ] {
        page(query).fails(INVALID);
    }

    let events = |query| gateway.request(&format!("GET topics/trades/events?{query}"));
    assert_eq!(events("since=0").started().data(), all[0]);
    let first = events("last=2").started().expect("");
    assert_eq!(first.data, all[1]);
    let resumed = events("last=2").header("Last-Event-ID", &first.id);
    assert_eq!(resumed.started().data(), all[2]);
    let volatile = gateway.request("GET topics/ticks/events?last=1");
    volatile.fails(NOT_FOUND);
}

#[test]
fn topic_takes_and_shows_the_field_of_a_new_release() {
    let mut site = Site::start();
    let gateway = site.ready_gateway();
    let mut trade = json!({ "market": "ETH", "cents": 1 });
    gateway.post("topics/trades", &trade).ok();

    site.deploy_second_release();
    trade["venue"] = ID.into();
    gateway.until_ok(|| {
        gateway
            .post("topics/trades", &trade)
            .header("Idempotency-Key", "a")
    });
    let messages = gateway.request("GET topics/trades").ok()["datums"].take();
    assert_eq!(
        messages[0]["value"]["venue"],
        "00000000-0000-0000-0000-000000000007"
    );
    assert_eq!(messages[1]["value"]["venue"], ID);
}
