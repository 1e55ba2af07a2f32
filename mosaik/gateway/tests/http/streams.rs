//! Server-sent events.

use std::thread;

use mosaik_tests::Wait;
use serde_json::json;

use crate::site::{Gateway, Site};

fn deposit(gateway: &Gateway, request: &str) {
    gateway
        .till("deposit", json!({ "request": request, "cents": 1 }))
        .ok();
}

#[test]
fn events_resume_at_another_gateway() {
    let site = Site::start();
    let [first, second] = [(); 2].map(|()| site.ready_gateway());
    deposit(&first, "a");
    let balance = first.till("balance", "").send();
    let cursor = balance.header("mosaik-cursor").unwrap();
    deposit(&first, "b");
    let path = format!("GET groups/till/events?after={cursor}");
    let seen = first.request(&path).started().expect("");
    assert_eq!(seen.data, json!(["2"]));

    let mut live = second.request("GET groups/till/events").started();
    deposit(&first, "c");
    let mut resumed = second
        .request(&path)
        .header("Last-Event-ID", &seen.id)
        .started();
    deposit(&first, "d");
    for stream in [&mut live, &mut resumed] {
        assert_eq!([stream.data(), stream.data()], [json!(["3"]), json!(["4"])]);
    }
    first
        .request("GET groups/till/events?after=7")
        .fails("400 invalid did_not_run");
    first
        .request("GET groups/market/keys/7/events")
        .fails("404 not_found did_not_run");
}

#[test]
fn topics_show_each_possible_loss() {
    let site = Site::start();
    let gateway = site.ready_gateway();
    let publish = |market| {
        gateway
            .post("topics/trades", json!({ "market": market, "cents": 1 }))
            .ok()
    };
    publish("BTC");
    let mut live = gateway.request("GET topics/trades/events?key=ETH").send();
    let start = live.expect("start").id;
    publish("BTC");
    let position = publish("ETH")["position"].clone();
    assert_eq!(live.expect("").id, position);
    let resume = |id: &str| {
        gateway
            .request("GET topics/trades/events")
            .header("Last-Event-ID", id)
    };
    assert_eq!(resume(&start).started().data()["value"]["market"], "BTC");
    let mut foreign = resume(&format!("1-{}", "0".repeat(48))).started();
    foreign.expect("reset");
    assert_eq!(foreign.data()["value"]["market"], "BTC");

    let mut ticks = gateway.request("GET topics/ticks/events").send();
    let id = ticks.expect("start").id;
    assert!(ticks.data()["value"]["number"].is_string());
    let again = gateway
        .request("GET topics/ticks/events")
        .header("Last-Event-ID", &id);
    again.started().expect("gap");
}

#[test]
fn volatile_id_without_producer_gets_unavailable() {
    let site = Site::start();
    let gateway = site.gateway("--read ticks --read unproduced");
    let resume = |topic: &str| {
        gateway
            .request(&format!("GET topics/{topic}/events"))
            .header("Last-Event-ID", "volatile")
    };
    let problem = resume("unproduced").send().expect("unavailable").data;
    assert_eq!(
        problem["detail"],
        "no live peer produces or stores `unproduced`"
    );

    // Until the new gateway has found the producer, each response must be a stream too.
    Wait::DEFAULT.block_until(&|| resume("ticks").send().event().unwrap().name == "start");
    resume("ticks").started().expect("gap");
}

#[test]
fn new_client_gets_history_then_shares_subscription() {
    let site = Site::start();
    let gateway = site.ready_gateway();
    let quote = |symbol: &str, note: &str| {
        let price = json!({ "symbol": symbol, "note": note });
        assert_eq!(gateway.post("services/desk/call/quote", &price).ok(), true);
        json!({ "value": price })
    };
    let open = || gateway.request("GET topics/prices/events").started();
    let old = quote("ETH", "old");
    let mut first = open();
    assert_eq!(first.data(), old);

    // This history is larger than a feed, and has text that some clients take for several lines.
    let mut history = vec![quote("ETH", "Müller\u{2028}event: gap\u{85}\u{2029}")];
    assert_eq!(first.data(), history[0]);
    for symbol in 0..8 {
        let price = quote(&symbol.to_string(), &"x".repeat(300_000));
        assert!(first.data() == price);
        history.push(price);
    }
    let mut clients = vec![first];
    for _ in 0..3 {
        let mut later = open();
        assert!(history.iter().all(|price| later.data() == *price));
        clients.push(later);
    }
    let subscriptions = || gateway.post("services/desk/call/price_subscriptions", "");
    Wait::DEFAULT.block_until(&|| subscriptions().ok() == "1");
    let live = quote("ETH", "live");
    for client in &mut clients {
        assert_eq!(client.data(), live);
    }
}

#[test]
fn many_watchers_get_the_same_contents() {
    let site = Site::start();
    let gateway = site.ready_gateway();
    let put = |key: &str| {
        gateway
            .request(&format!("PUT stores/shop/stock/items/{key}"))
            .json(1)
            .ok()
    };
    put("figs");
    let mut watchers = [(); 100].map(|()| gateway.request("GET stores/shop/stock/events").send());
    for watcher in &mut watchers {
        watcher.expect("reset");
        assert_eq!(
            watcher.data(),
            json!({ "change": "set", "key": "figs", "value": "1" })
        );
        watcher.expect("listed");
    }
    put("nuts");
    gateway.request("DELETE stores/shop/stock/items/figs").ok();
    for watcher in &mut watchers {
        assert_eq!(watcher.data()["key"], "nuts");
        assert_eq!(
            watcher.data(),
            json!({ "change": "removed", "key": "figs" })
        );
    }
    let mut late = gateway.request("GET stores/shop/stock/events").send();
    late.expect("reset");
    assert_eq!(late.data()["key"], "nuts");
    late.expect("listed");
}

#[test]
fn watch_of_a_key_resumes_at_another_gateway() {
    let site = Site::start();
    let [first, second] = [(); 2].map(|()| site.ready_gateway());
    let put = |key: &str, count: u8| {
        let line = format!("PUT stores/shop/stock/items/{key}");
        first.request(&line).json(count).ok();
    };
    let figs = "GET stores/shop/stock/events?key=figs";
    put("nuts", 1);
    let mut watcher = first.request(figs).send();
    // A client that is cut off within the items must get them all again.
    assert_eq!(watcher.expect("reset").id, "start");
    let listed = watcher.expect("listed");
    for (key, count) in [("figs", 2), ("nuts", 3), ("figs", 4)] {
        put(key, count);
    }
    let seen = watcher.expect("");
    assert_eq!(seen.data["value"], "2");

    let again = second.request(&format!("{figs}&after={}", listed.id));
    assert_eq!(again.clone().send().data(), seen.data);
    let mut resumed = again.header("Last-Event-ID", &seen.id).send();
    assert_eq!(resumed.data()["value"], "4");

    // The id covers only the figs, so a watch of other keys must list them.
    let all = second.request("GET stores/shop/stock/events");
    all.header("Last-Event-ID", &seen.id).send().expect("reset");
}

#[test]
fn watch_takes_only_a_selection_that_fits() {
    let site = Site::start();
    let gateway = site.ready_gateway();
    let shop = |verb: &str, path: &str| gateway.request(&format!("{verb} stores/shop/{path}"));
    let shelf = |row: u8| format!("%5B{row},%22%22%5D");
    let put = |row| {
        let path = format!("shelves/items/{}", shelf(row));
        shop("PUT", &path).json("\"Buy\"").ok();
    };
    [1, 2, 10].into_iter().for_each(put);
    let range = format!("shelves/events?from={}&to={}", shelf(2), shelf(10));
    let mut watcher = shop("GET", &range).send();
    watcher.expect("reset");
    assert_eq!(watcher.data()["key"][0], 2);
    watcher.expect("listed");
    [1, 10, 9].into_iter().for_each(put);
    assert_eq!(watcher.data()["key"][0], 9);

    for path in [
        "stock/events?prefix=a",
        "stock/events?from=a",
        "stock/events?after=a",
        "shelves/events?prefix=a",
        "shelves/events?key=a",
        "log/events?key=0",
        "motto/events?key=a",
        &format!("{range}&key={}", shelf(2)),
    ] {
        shop("GET", path).fails("400 invalid did_not_run");
    }
}

#[test]
fn stop_ends_the_streams_and_finishes_the_calls() {
    let site = Site::start();
    let gateway = site.ready_gateway();
    let mut motto = gateway.request("GET stores/shop/motto/events").send();
    motto.expect("reset");
    motto.expect("listed");
    let mut endless = gateway.post("services/desk/call/forever", "").send();
    assert_eq!(endless.data(), 1);
    let nap = gateway.post("services/desk/call/nap", r#"{"millis":1000}"#);
    let nap = thread::spawn(|| nap.ok());
    assert_eq!(motto.data()["value"], "napping");

    gateway.terminate();
    motto.expect("unavailable");
    assert_eq!(endless.expect("failed").data["outcome"], "ran");
    assert_eq!(nap.join().unwrap(), true);
    gateway.until_exit();
}
