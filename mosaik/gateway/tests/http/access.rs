//! Tokens, allow-lists, and the limits on a request.

use std::{
    fs,
    io::{self, BufRead as _, BufReader},
    net::{TcpListener, UdpSocket},
    os::{
        fd::OwnedFd,
        unix::{fs::PermissionsExt as _, net::UnixStream},
    },
    process::Command,
    thread,
};

use data_encoding::HEXLOWER;
use mosaik_tests::{Child, DEADLINE, Wait};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::{
    client::Request,
    site::{GATEWAY, Site},
};

const NOT_ALLOWED: &str = "403 not_allowed did_not_run";
const UNAUTHORIZED: &str = "401 unauthorized did_not_run";

#[test]
fn only_listed_routes_are_served_and_documented() {
    let site = Site::start();
    let options =
        "--read till.balance --read till.note --write till.tip --read shop.motto --read desk";
    let gateway = site.gateway(&format!(
        "{options} --origin http://page.example --host api.example"
    ));
    let balance = || gateway.till("balance", "");
    gateway.until_ok(balance);
    for refused in [
        gateway.till("note", r#"{"text":"a"}"#),
        gateway.till("notes", ""),
        gateway.post("services/desk/call/process", ""),
        gateway.post("groups/absent/call/balance", ""),
        gateway.request("GET groups/till/events"),
        gateway.request("GET stores/shop/stock"),
        gateway.request("GET stores/shop/-"),
        gateway.request("DELETE stores/shop/motto"),
        gateway.request("GET topics/trades"),
        balance().header("Host", "evil.example"),
        balance().header("Origin", "http://evil.example"),
    ] {
        refused.fails(NOT_ALLOWED);
    }
    balance().header("Host", "API.example:443").ok();
    let answer = balance().header("Origin", "http://page.example").send();
    assert_eq!(
        answer.header("access-control-allow-origin"),
        Some("http://page.example")
    );
    balance()
        .header("Content-Type", "text/plain")
        .fails("415 not_json did_not_run");
    balance()
        .header("Content-Length", "1048577")
        .fails("413 too_large did_not_run");

    let printed = site
        .command(&format!("{options} --openapi --timeout 60"))
        .output()
        .unwrap();
    let document: Value = serde_json::from_slice(&printed.stdout).unwrap();
    assert_eq!(document, gateway.request("GET openapi.json").ok());
    let expected = [
        "/v1/groups/till/call/balance",
        "/v1/groups/till/call/tip",
        "/v1/stores/shop/motto",
        "/v1/stores/shop/motto/events",
    ];
    assert!(document["paths"].as_object().unwrap().keys().eq(expected));
}

#[test]
fn absent_name_is_a_temporary_error() {
    let site = Site::start();
    let gateway = site.gateway("--read till --read absent");
    gateway.until_ok(|| gateway.till("balance", ""));
    gateway
        .request("GET openapi.json")
        .fails("503 unavailable did_not_run");
    let answer = gateway.post("groups/absent/call/balance", "").send();
    assert_eq!(
        (answer.status, answer.header("retry-after")),
        (503, Some("1"))
    );
    let mut events = gateway.request("GET topics/absent/events").send();
    assert_eq!(events.status, 200);
    events.expect("unavailable");
    assert!(events.event().is_none());

    for (options, cause) in [
        ("", "nothing is exposed"),
        ("--read till --listen 0.0.0.0:0", "--tokens"),
        ("--read till --key-file till=key", "--group-key-file"),
        ("--read till --quote-wide-integers", "always strings"),
    ] {
        let output = site.command(options).output().unwrap();
        assert!(!output.status.success());
        assert!(String::from_utf8(output.stderr).unwrap().contains(cause));
    }
    let mut with_secret = site.command("--read till");
    let output = with_secret.env("MOSAIK_OPERATOR_SECRET", "a").output();
    assert!(
        String::from_utf8(output.unwrap().stderr)
            .unwrap()
            .contains("operator's secret")
    );
}

#[test]
fn removed_token_ends_only_its_own_streams() {
    let site = Site::start();
    let hash = |token: &str| HEXLOWER.encode(&Sha256::digest(token));
    let page = json!({ "name": "page", "sha256": hash("p"), "read": ["till"] });
    let bot =
        json!({ "name": "bot", "sha256": hash("b"), "read": ["till"], "write": ["till", "desk"] });
    let file = site.file("tokens.json");
    fs::write(&file, json!([page, bot]).to_string()).unwrap();
    let gateway = site.gateway(&format!("--tokens {}", file.display()));
    let metadata = || gateway.post("services/desk/call/metadata", "");
    gateway.until_ok(|| metadata().header("Authorization", "Bearer b"));
    let named = metadata().header("Authorization", "bearer b").ok();
    assert_eq!(named, json!({ "mosaik.token": "bot" }));
    metadata().fails(UNAUTHORIZED);
    metadata()
        .header("Authorization", "Bearer x")
        .fails(UNAUTHORIZED);
    metadata()
        .header("Authorization", "Bearer p")
        .fails(NOT_ALLOWED);
    gateway
        .till("balance?access_token=p", "")
        .fails(UNAUTHORIZED);

    let events = |query: &str| gateway.request(&format!("GET groups/till/events{query}"));
    events("?access_token=b").fails(NOT_ALLOWED);
    gateway.until_ok(|| {
        gateway
            .till("balance", "")
            .header("Authorization", "Bearer p")
    });
    let mut of_page = events("?access_token=p").started();
    let mut of_bot = events("").header("Authorization", "Bearer b").started();
    fs::write(&file, json!([bot]).to_string()).unwrap();
    assert_eq!(of_page.expect("failed").data["code"], "unauthorized");
    assert!(of_page.event().is_none());
    events("?access_token=p").fails(UNAUTHORIZED);
    let deposit = gateway.till("deposit", r#"{"request":"a","cents":1}"#);
    deposit.header("Authorization", "Bearer b").ok();
    assert_eq!(of_bot.data(), json!(["1"]));
}

#[test]
fn token_gets_no_reply_under_the_key_of_another() {
    let site = Site::start();
    let token = |name: &str| {
        let hash = HEXLOWER.encode(&Sha256::digest(name));
        json!({ "name": name, "sha256": hash, "read": [], "write": ["till", "trades"] })
    };
    let file = site.file("tokens.json");
    fs::write(&file, json!([token("north"), token("south")]).to_string()).unwrap();
    let gateway = site.gateway(&format!("--tokens {}", file.display()));
    let trade = json!({ "market": "ETH", "cents": 5 });
    for (key, path, body) in [
        ("a", "groups/till/call/deposit", json!({ "cents": 5 })),
        ("b", "topics/trades", trade.clone()),
        ("c", "topics/trades/batch", json!([trade, trade])),
    ] {
        let send_as = |name| {
            let request = gateway.post(path, &body).header("Idempotency-Key", key);
            request.header("Authorization", &format!("Bearer {name}"))
        };
        gateway.until_ok(|| send_as("north"));
        send_as("south").fails(crate::calls::KEY_REUSED);
        send_as("north").ok();
    }
}

#[test]
fn request_is_counted_and_logged_with_token_name() {
    let site = Site::start();
    let hash = HEXLOWER.encode(&Sha256::digest("sesame"));
    let tokens = site.file("tokens.json");
    let entry = json!([{ "name": "page", "sha256": hash, "read": ["till"] }]);
    fs::write(&tokens, entry.to_string()).unwrap();
    let log = site.file("access.log");
    let free_port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr();
    let probes = free_port.unwrap().to_string();
    let gateway = site.gateway(&format!(
        "--tokens {} --access-log {} --http {probes}",
        tokens.display(),
        log.display()
    ));
    let as_page = |request: Request| request.header("Authorization", "Bearer sesame");
    gateway.until_ok(|| as_page(gateway.till("balance", "")));
    as_page(gateway.request("GET topics/made-up")).fails(NOT_ALLOWED);
    gateway.till("balance", "").fails(UNAUTHORIZED);
    let events = gateway.request("GET groups/till/events?access_token=sesame");
    let _stream = events.started();

    let read_log = || fs::read_to_string(&log).unwrap();
    Wait::DEFAULT.block_until(&|| read_log().contains("/events") && read_log().ends_with('\n'));
    let text = read_log();
    assert!(!text.contains("sesame"));
    assert_eq!(
        fs::metadata(&log).unwrap().permissions().mode() & 0o777,
        0o600
    );
    let lines = text.lines().map(|line| {
        let line: Value = serde_json::from_str(line).unwrap();
        assert!(line["client"].as_str().unwrap().starts_with("127.0.0.1:"));
        json!([line["token"], line["path"], line["status"], line["code"]])
    });
    assert!(Vec::from_iter(lines).ends_with(&[
        json!(["page", "/v1/groups/till/call/balance", 200, null]),
        json!(["page", "/v1/topics/made-up", 403, "not_allowed"]),
        json!([null, "/v1/groups/till/call/balance", 401, "unauthorized"]),
        json!(["page", "/v1/groups/till/events", 200, null]),
    ]));

    let metrics = Request::get(&probes, "/metrics").send().text();
    for series in [
        r#"requests_total{method="POST",name="till",route="/v1/groups/{name}/call/{method}",status="200",token="page"} 1"#,
        r#"requests_total{method="GET",name="",route="/v1/topics/{name}",status="403",token="page"} 1"#,
        r#"request_duration_seconds_count{method="GET",name="till",route="/v1/groups/{name}/events"} 1"#,
    ] {
        let line = format!("\nmosaik_gateway_{series}\n");
        assert!(metrics.contains(&line), "{series}\n{metrics}");
    }
}

#[test]
fn stalled_access_log_drops_and_counts_lines() {
    const REQUESTS: usize = 400;
    let site = Site::start();
    let pipe = site.file("access.pipe");
    let created = Command::new("mkfifo").arg(&pipe).status();
    assert!(created.unwrap().success());
    let free_port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr();
    let probes = free_port.unwrap().to_string();
    let options = format!(
        "--read till --access-log {} --http {probes}",
        pipe.display()
    );
    // Opening one end of a pipe waits for the other end.
    let opening = thread::spawn(|| fs::File::open(pipe).unwrap());
    let gateway = site.gateway(&options);
    let unread = opening.join().unwrap();

    // These lines exceed the pipe and the queue together.
    let request = gateway.request(&format!("GET {}", "x".repeat(16_000)));
    for _ in 0..REQUESTS {
        assert_eq!(request.clone().send().status, 404);
    }
    let metrics = Request::get(&probes, "/metrics").send().text();
    let series = "mosaik_gateway_access_log_dropped_lines_total ";
    let dropped = metrics.lines().find_map(|line| line.strip_prefix(series));
    let dropped: usize = dropped.unwrap().parse().unwrap();
    assert!(dropped > 0);

    gateway.terminate();
    let written = io::read_to_string(unread).unwrap().lines().count();
    assert_eq!(written + dropped, REQUESTS);
}

/// systemd connects both standard streams to a socket of its journal.
#[test]
fn access_log_on_socket_gets_lines() {
    let site = Site::start();
    let (journal, stream) = UnixStream::pair().unwrap();
    journal.set_read_timeout(Some(DEADLINE)).unwrap();
    // `Child` pipes the standard output, so the error stands in for it.
    let mut command = site.command("--read till --listen 127.0.0.1:0 --access-log /dev/stderr");
    command.stderr(OwnedFd::from(stream));
    let gateway = Child::command(command);
    let listening = gateway.expect("listening on");
    Request::new(listening.split('/').nth(2).unwrap(), "GET topics/made-up").fails(NOT_ALLOWED);
    let mut lines = BufReader::new(journal).lines();
    assert!(lines.any(|line| line.unwrap().contains("/v1/topics/made-up")));
}

#[test]
fn flag_with_differing_variable_is_rejected() {
    let silent = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
    let [first, second] = silent
        .each_ref()
        .map(|socket| socket.local_addr().unwrap().to_string());
    let peers = format!("{first},{second}");
    let folder = tempfile::tempdir().unwrap();
    let network = folder.path().to_str().unwrap();
    let command = || {
        let mut command = mosaik_tests::command(GATEWAY);
        command.args(["--read", "till", "--listen", "127.0.0.1:0", "--offline"]);
        command.args(["--network", network, "--bootstrap", &peers]);
        command.args(["--http", "127.0.0.1:0"]);
        command
    };
    let variables = [
        ("MOSAIK_NETWORK", network, "other"),
        ("MOSAIK_BOOTSTRAP", peers.as_str(), first.as_str()),
        ("MOSAIK_OFFLINE", "yes", "no"),
        ("MOSAIK_HTTP", "127.0.0.1:0", "[::1]:0"),
    ];
    let mut with_equal = command();
    for (variable, equal, different) in variables {
        with_equal.env(variable, equal);
        let output = command().env(variable, different).output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(error.contains(&format!("{variable} differ")), "{error}");
    }
    Child::command(with_equal).expect("listening on");
    // The builder prefers a variable, so the flag's list of peers is only used if there is none.
    Child::command(command()).expect("listening on");
}
