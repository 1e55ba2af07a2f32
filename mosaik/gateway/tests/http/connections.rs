//! Kept connections, rejected uploads and slow clients.

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpStream,
    thread,
    time::{Duration, Instant},
};

use mosaik_tests::DEADLINE;
use serde_json::json;

use crate::site::{Gateway, Site};

/// A connection of HTTP/1.1.
struct Kept(BufReader<TcpStream>);

impl Kept {
    fn open(gateway: &Gateway) -> Self {
        let socket = TcpStream::connect(&gateway.address).unwrap();
        socket.set_read_timeout(Some(DEADLINE)).unwrap();
        Self(BufReader::new(socket))
    }

    fn send(&mut self, text: &str) {
        self.0.get_mut().write_all(text.as_bytes()).unwrap();
    }

    /// Announces a body of `announced` bytes, and sends `sent` of them before it reads the response.
    fn post(&mut self, host: &str, announced: usize, sent: usize) -> String {
        self.send(&format!(
            "POST /v1/topics/trades HTTP/1.1\r\nHost: {host}\r\nContent-Length: {announced}\r\n\r\n"
        ));
        self.send(&" ".repeat(sent));
        let mut response = String::new();
        while !response.ends_with("\r\n\r\n") {
            assert_ne!(self.0.read_line(&mut response).unwrap(), 0, "{response}");
        }
        self.0.skip_until(b'}').unwrap();
        response
    }

    fn until_closed(&mut self) {
        assert_eq!(self.0.read(&mut [0]).unwrap(), 0);
    }
}

#[test]
fn rejected_upload_gets_its_response() {
    let site = Site::start();
    let gateway = site.gateway("--read trades");
    let mut kept = Kept::open(&gateway);
    // The guard rejects the first host, and the route rejects the write.
    for host in ["evil.example", "localhost", "localhost"] {
        let response = kept.post(host, 900_000, 900_000);
        assert!(response.starts_with("HTTP/1.1 403"), "{response}");
        assert!(response.contains("keep-alive: timeout=75"), "{response}");
    }
    let response = kept.post("localhost", 20_000_000, 20_000_000);
    assert!(response.starts_with("HTTP/1.1 413"), "{response}");
    assert!(response.contains("connection: close"), "{response}");
    kept.until_closed();
}

#[test]
#[ignore = "long"]
fn idle_connection_outlasts_a_slow_request() {
    let site = Site::start();
    let gateway = site.gateway("--write trades");
    let hasty = site.gateway("--write trades --idle-timeout 1");
    let mut idle = Kept::open(&gateway);
    idle.post("localhost", 0, 0);
    let mut brief = Kept::open(&hasty);
    brief.post("localhost", 0, 0);
    let mut slow_headers = Kept::open(&gateway);
    slow_headers.send("GET /v1/");

    let response = Kept::open(&gateway).post("localhost", 2, 1);
    assert!(response.starts_with("HTTP/1.1 408"), "{response}");
    slow_headers.until_closed();
    brief.until_closed();
    assert!(idle.post("localhost", 0, 0).starts_with("HTTP/1.1 415"));
}

#[test]
#[ignore = "long"]
fn steady_slow_reader_keeps_its_stream() {
    let site = Site::start();
    let gateway = site.ready_gateway();
    let trade = json!({ "market": "ETH", "cents": 1, "memo": "x".repeat(100_000) });
    for _ in 0..160 {
        gateway.post("topics/trades", &trade).ok();
    }
    let mut kept = Kept::open(&gateway);
    kept.send("GET /v1/topics/trades/events?after=oldest HTTP/1.1\r\nHost: localhost\r\n\r\n");
    let began = Instant::now();
    // The reader takes 20 KiB a second, and then the rest at once, because the kernel's buffers would hide a cut.
    for _ in 0..16_000_000 / 2048 {
        if began.elapsed() < Duration::from_secs(70) {
            thread::sleep(Duration::from_millis(100));
        }
        kept.0.read_exact(&mut [0; 2048]).unwrap();
    }
}
