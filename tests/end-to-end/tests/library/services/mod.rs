//! Services over QUIC and TCP on loopback, and within one node.

mod killed_server;

use std::{
    sync::{Arc, Condvar, Mutex},
    thread::ThreadId,
    time::Duration,
};

use futures::{Stream, StreamExt as _, future::join_all, stream};
use mosaik::Network;
use mosaik_tests::{loopback, node, unique, within};
use serde::{Deserialize, Serialize};

struct Venue;

#[mosaik::service(name = "pricing", timeout = "20s", max_concurrent = 256)]
impl Venue {
    #[call]
    fn repeat(&self, text: String, times: usize) -> String {
        text.repeat(times)
    }

    #[call]
    fn texts(&self, lengths: Vec<usize>) -> impl Stream<Item = String> {
        stream::iter(lengths).map(|len| "x".repeat(len))
    }
}

async fn pair(name: &str) -> [Network; 2] {
    let name = unique(name);
    let first = node(&name, &[]).await;
    let second = node(&name, &[&first]).await;
    [first, second]
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_of_all_sizes_arrive_whole_on_each_carrier() {
    for (tcp, is_local) in [(true, false), (false, false), (true, true)] {
        let name = unique("sizes");
        let a = loopback(&name).tcp(tcp).build().await.unwrap();
        let b = node(&name, &[&a]).await;
        let (_serving, venue) = (
            Venue.serve(&a),
            Venue::client(if is_local { &a } else { &b }),
        );
        // These calls are enough writes to move the main lanes to TCP.
        for round in 0..40 {
            let texts = [1, 5000, 140_000 * usize::from(round % 8 == 0)]
                .map(|len| format!("{round:03}").repeat(len));
            let answers = join_all(texts.iter().map(|it| venue.repeat(it.clone(), 1))).await;
            assert!(answers == texts.map(Ok), "round {round}");
        }
        let lengths = [0, 1, 3_000_000, 2, 200_000, 200_001, 3, 5000, 500_000];
        let texts = venue.texts(lengths.into()).map(|it| it.unwrap().len());
        assert_eq!(within(texts.collect::<Vec<_>>()).await, lengths);
        assert_eq!(
            within(venue.texts(vec![1; 40_000]).map(Result::unwrap).count()).await,
            40_000
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn blocking_handlers_leave_the_runtime_its_workers() {
    const CALLS: usize = 4;
    let [a, b] = pair("blocking").await;
    let arrived = Arc::new((Mutex::new(0), Condvar::new()));
    // Each call blocks until all calls run, which two workers alone cannot achieve.
    let _serving = a.services().serve("block", move |limit: Duration| {
        let arrived = arrived.clone();
        async move {
            let mut count = arrived.0.lock().unwrap();
            *count += 1;
            arrived.1.notify_all();
            *arrived
                .1
                .wait_timeout_while(count, limit, |it| *it <= CALLS)
                .unwrap()
                .0
        }
    });
    let client = b.services().client::<Duration, usize>("block");
    assert_eq!(client.call(Duration::from_millis(50)).await, Ok(1));
    let counts = join_all([Duration::from_secs(5); CALLS].map(|it| client.call(it))).await;
    assert!(counts.iter().all(|it| *it == Ok(CALLS + 1)), "{counts:?}");
}

#[tokio::test]
async fn large_values_are_decoded_off_the_runtime() {
    /// Remembers the thread that decoded it.
    #[derive(Serialize, Deserialize)]
    struct Text(
        String,
        #[serde(skip, default = "thread_id")] Option<ThreadId>,
    );

    fn thread_id() -> Option<ThreadId> {
        Some(std::thread::current().id())
    }

    let node = node(&unique("aside"), &[]).await;
    let _serving = node
        .services()
        .serve("text", async |text: Text| text.1 == thread_id());
    let client = node.services().client::<Text, bool>("text");
    for (len, is_inline) in [(100, true), (200_000, false)] {
        assert_eq!(
            client.call(Text("x".repeat(len), None)).await,
            Ok(is_inline)
        );
    }
}
