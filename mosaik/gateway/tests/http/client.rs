//! An HTTP client that sends exactly what a test says.

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpStream,
    time::Instant,
};

use mosaik_tests::DEADLINE;
use serde_json::Value;

#[derive(Clone)]
pub(crate) struct Request {
    address: String,
    line: String,
    headers: Vec<(String, String)>,
    body: String,
}

pub(crate) struct Response {
    pub(crate) status: u16,
    headers: Vec<(String, String)>,
    rest: BufReader<TcpStream>,
}

#[derive(Debug, Default)]
pub(crate) struct Event {
    pub(crate) name: String,
    pub(crate) id: String,
    pub(crate) data: Value,
}

impl Request {
    /// `line` is a method and a path below `/v1`.
    pub(crate) fn new(address: &str, line: &str) -> Self {
        Self {
            address: address.into(),
            line: line.replacen(' ', " /v1/", 1),
            headers: vec![("Host".into(), address.into())],
            body: String::new(),
        }
    }

    /// A request for a path outside `/v1`.
    pub(crate) fn get(address: &str, path: &str) -> Self {
        Self {
            line: format!("GET {path}"),
            ..Self::new(address, "")
        }
    }

    pub(crate) fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.retain(|(known, _)| known != name);
        self.headers.push((name.into(), value.into()));
        self
    }

    pub(crate) fn json(mut self, body: impl ToString) -> Self {
        self.body = body.to_string();
        let length = self.body.len().to_string();
        self.header("Content-Type", "application/json")
            .header("Content-Length", &length)
    }

    pub(crate) fn send(self) -> Response {
        let mut socket = TcpStream::connect(&self.address).unwrap();
        socket.set_read_timeout(Some(DEADLINE)).unwrap();
        // In HTTP/1.0, a body ends with its connection, and has no chunks.
        let mut text = format!("{} HTTP/1.0\r\n", self.line);
        for (name, value) in &self.headers {
            text += &format!("{name}: {value}\r\n");
        }
        text += &format!("\r\n{}", self.body);
        socket.write_all(text.as_bytes()).unwrap();
        let mut rest = BufReader::new(socket);
        let lines = rest.by_ref().lines().map(Result::unwrap);
        let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
        let headers = head.iter().filter_map(|line| line.split_once(": "));
        Response {
            status: head[0].split(' ').nth(1).unwrap().parse().unwrap(),
            headers: Vec::from_iter(headers.map(|(name, value)| (name.into(), value.into()))),
            rest,
        }
    }

    #[track_caller]
    pub(crate) fn ok(self) -> Value {
        self.send().ok()
    }

    /// Checks the status, the code and the outcome, as in `404 not_found did_not_run`. Returns the problem.
    #[track_caller]
    pub(crate) fn fails(self, expected: &str) -> Value {
        let response = self.send();
        let status = response.status;
        let content_type = response.header("content-type").map(str::to_owned);
        let problem = response.json();
        let found = format!("{status} {} {}", problem["code"], problem["outcome"]);
        assert_eq!(found.replace('"', ""), expected, "{problem}");
        assert_eq!(content_type.unwrap(), "application/problem+json");
        problem
    }

    /// Opens a stream, and takes its event `start`.
    #[track_caller]
    pub(crate) fn started(self) -> Response {
        let mut stream = self.send();
        stream.expect("start");
        stream
    }
}

impl Response {
    pub(crate) fn header(&self, wanted: &str) -> Option<&str> {
        let found = self.headers.iter().find(|(name, _)| name == wanted);
        found.map(|(_, value)| value.as_str())
    }

    pub(crate) fn text(self) -> String {
        std::io::read_to_string(self.rest).unwrap()
    }

    pub(crate) fn json(self) -> Value {
        serde_json::from_reader(self.rest).unwrap()
    }

    #[track_caller]
    pub(crate) fn ok(self) -> Value {
        let status = self.status;
        let body = self.json();
        assert_eq!(status, 200, "{body}");
        body
    }

    /// The next event, or `None` at the end of the stream.
    #[track_caller]
    pub(crate) fn event(&mut self) -> Option<Event> {
        let content_type = self.header("content-type");
        assert_eq!(content_type, Some("text/event-stream; charset=utf-8"));
        let mut event = Event::default();
        let began = Instant::now();
        for line in self.rest.by_ref().lines() {
            // The comments of a quiet stream prevent the socket's timeout.
            assert!(began.elapsed() < DEADLINE, "no event has come");
            let line = line.unwrap();
            // Some clients split lines at these characters too.
            assert!(!line.contains(['\u{85}', '\u{2028}', '\u{2029}']));
            match line.split_once(": ") {
                Some(("event", name)) => event.name = name.into(),
                Some(("id", id)) => event.id = id.into(),
                Some(("data", data)) => {
                    event.data = serde_json::from_str(data).unwrap();
                    return Some(event);
                }
                _ => {}
            }
        }
        None
    }

    /// The next event, which must have this name.
    #[track_caller]
    pub(crate) fn expect(&mut self, name: &str) -> Event {
        let event = self.event().expect("the stream has ended");
        assert_eq!(event.name, name, "{event:?}");
        event
    }

    /// The data of the next event, which must have no name.
    #[track_caller]
    pub(crate) fn data(&mut self) -> Value {
        self.expect("").data
    }
}
