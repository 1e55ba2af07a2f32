//! Leases, and items with a time to live.

use mosaik_tests::Wait;
use serde_json::json;

use crate::{
    client::Request,
    site::{Gateway, Site},
};

const ENDED: &str = "404 lease_ended did_not_run";
const INVALID: &str = "400 invalid did_not_run";
const MEMBER: &str = "members/items/00000000-0000-0000-0000-000000000007";

fn shop(gateway: &Gateway, verb: &str, path: &str) -> Request {
    gateway.request(&format!("{verb} stores/shop/{path}"))
}

/// Returns the id of a new lease.
fn grant(gateway: &Gateway, ttl: &str) -> String {
    let lease = gateway.request(&format!("POST leases/shop?ttl={ttl}")).ok();
    lease["id"].as_str().unwrap().into()
}

#[test]
fn items_live_until_their_lease_ends() {
    let site = Site::start();
    let gateway = site.ready_gateway();
    let id = grant(&gateway, "1h");
    let lease = |verb: &str| gateway.request(&format!("{verb} leases/shop/{id}"));
    let put = |path: &str| shop(&gateway, "PUT", &format!("{path}?lease={id}"));
    let claim = |path: &str| put(path).header("If-None-Match", "*");
    let stock = || shop(&gateway, "GET", "stock").ok();

    shop(&gateway, "PUT", "stock/items/kept").json(1).ok();
    put("stock/items/figs").json(2).ok();
    claim("stock/items/pears").json(3).ok();
    claim(MEMBER).ok();
    for taken in [claim("stock/items/kept").json(4), claim(MEMBER)] {
        taken.fails("412 condition_failed did_not_run");
    }
    assert_eq!(lease("POST").ok(), json!({ "id": id, "ttl_ms": 3_600_000 }));
    assert_eq!(stock().as_array().unwrap().len(), 3);
    assert_eq!(shop(&gateway, "GET", MEMBER).ok(), true);

    lease("DELETE").ok();
    for late in [
        lease("POST"),
        lease("DELETE"),
        put("stock/items/figs").json(5),
    ] {
        late.fails(ENDED);
    }
    let kept = json!([{ "key": "kept", "value": "1" }]);
    assert_eq!(stock(), kept);
    assert_eq!(shop(&gateway, "GET", MEMBER).ok(), false);

    // Without a renewal, an item goes with its lease, and the other with its own time.
    gateway.until_ok(|| {
        // On a busy machine, a lease can end before the write arrives.
        let short = grant(&gateway, "1s");
        shop(&gateway, "PUT", &format!("stock/items/figs?lease={short}")).json(6)
    });
    shop(&gateway, "PUT", "stock/items/pears?ttl=500ms")
        .json(7)
        .ok();
    shop(&gateway, "PUT", "stock/items/kept?ttl=1h")
        .json(1)
        .ok();
    Wait::DEFAULT.block_until(&|| stock() == kept);
}

#[test]
fn expiry_that_cannot_be_honoured_writes_nothing() {
    let site = Site::start();
    let gateway = site.ready_gateway();
    let id = grant(&gateway, "1h");
    let put = |query: &str| shop(&gateway, "PUT", &format!("stock/items/figs?{query}")).json(1);
    for invalid in [
        gateway.request("POST leases/shop"),
        gateway.request("POST leases/shop?ttl=10"),
        gateway.request("POST leases/shop?ttl=61m"),
        gateway
            .request("POST leases/shop?ttl=10s")
            .header("Idempotency-Key", "a"),
        gateway.request("POST leases/shop/mine"),
        gateway.request(&format!("POST leases/shop/{id}?ttl=2h")),
        put("lease="),
        put(&format!("leese={id}")),
        put("ttl=0s"),
        put(&format!("lease={id}&ttl=1s")),
        put(&format!("lease={id}")).header("If-Match", "*"),
        put("ttl=1s").header("If-None-Match", "*"),
        shop(&gateway, "PUT", &format!("{MEMBER}?ttl=1s")),
        shop(&gateway, "PUT", "motto?ttl=1s").json("\"soon gone\""),
    ] {
        invalid.fails(INVALID);
    }
    for (field, empty) in [
        ("stock", json!([])),
        ("members", json!([])),
        ("motto", json!(null)),
    ] {
        assert_eq!(shop(&gateway, "GET", field).ok(), empty);
    }
}

#[test]
fn lease_needs_the_right_to_write_a_field() {
    const NOT_ALLOWED: &str = "403 not_allowed did_not_run";
    let site = Site::start();
    let writer = site.gateway("--write shop.stock");
    writer.until_ok(|| writer.request("GET openapi.json"));
    let id = grant(&writer, "1h");
    shop(&writer, "PUT", &format!("stock/items/figs?lease={id}"))
        .json(1)
        .ok();
    shop(&writer, "PUT", &format!("{MEMBER}?lease={id}")).fails(NOT_ALLOWED);
    let document = writer.request("GET openapi.json").ok();
    let granting = &document["paths"]["/v1/leases/shop"]["post"];
    assert_eq!(granting["parameters"][0]["required"], true);
    assert!(document["paths"]["/v1/leases/shop/{lease}"]["delete"].is_object());

    // `shop.online` is the name of something else, and no field of the shop.
    let reader = site.gateway("--read shop --write shop.online");
    reader.until_ok(|| shop(&reader, "GET", "stock"));
    for line in [
        "POST leases/shop?ttl=1h".to_owned(),
        format!("POST leases/shop/{id}"),
        format!("DELETE leases/shop/{id}"),
    ] {
        reader.request(&line).fails(NOT_ALLOWED);
    }
    assert_eq!(shop(&reader, "GET", "stock/items/figs").ok(), "1");
}
