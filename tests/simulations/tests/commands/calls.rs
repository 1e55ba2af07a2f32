//! A node's status counts the calls of services and groups, and says why a client has no server.

use std::{future::pending, time::Duration};

use futures::FutureExt as _;
use mosaik::{
    Network,
    insight::{Calls, Missing, Obstacle},
    services::{Caller, Method},
};
use mosaik_tests::{Wait, within};

use crate::{site::node, terminal::simulate};

const HALF: Method<u64, u64> = Method::new("half");
const HANG: Method<(), ()> = Method::new("hang").idempotent();

async fn pair(name: &str) -> [Network; 2] {
    let first = node(name, &[]).await;
    let second = node(name, &[&first]).await;
    [first, second]
}

/// Polls until `read` returns `expected`, because a status has no condition to wait for.
async fn check<T: PartialEq<E> + std::fmt::Debug, E: std::fmt::Debug>(
    read: impl Fn() -> T,
    expected: E,
) {
    let reached = || match read() {
        found if found == expected => Ok(()),
        found => Err(format!("{found:?} is not {expected:?}")),
    };
    Wait::DEFAULT.find("a status", reached).await;
}

/// The outcomes that have occurred, as in `half ok 2`.
fn counted(methods: &[Calls]) -> Vec<String> {
    let lines = methods.iter().flat_map(|calls| {
        assert_eq!(calls.outcomes.len(), 7);
        assert_eq!(calls.latency.count(), calls.outcomes.values().sum::<u64>());
        let outcomes = calls.outcomes.iter().filter(|(_, count)| **count > 0);
        outcomes.map(|(outcome, count)| format!("{} {outcome} {count}", calls.method))
    });
    lines.collect()
}

#[test]
fn calls_of_short_lived_handles_add_up() {
    simulate(async {
        let [a, b] = pair("counters").await;
        let serve = || {
            let half = async |_: Caller, n: u64| n.checked_sub(1).map(|_| n / 2).expect("not zero");
            let server = a.services().server_builder("sums").call(HALF, half);
            server
                .call(HANG, |_, ()| pending())
                .max_concurrent(1)
                .max_queued(0)
                .serve()
        };
        let client = || {
            b.services()
                .client_builder("sums")
                .call(HALF)
                .call(HANG)
                .build()
        };
        let served = || counted(&a.status().servers[0].methods);
        let serving = serve();
        assert!(a.status().servers[0].methods.len() == 2 && served().is_empty());
        for n in 0..3 {
            assert_eq!(within(client().call(HALF, n)).await.is_ok(), n > 0);
        }
        let called = b.status().clients.remove(0);
        assert_eq!(counted(&called.methods), ["half ok 2", "half panicked 1"]);
        assert_eq!((called.servers, called.waits), (vec![], None));

        within(serving.close()).await;
        assert_eq!(a.status().servers, []);
        let (_serving, clients) = (serve(), [client(), client()]);
        within(clients[0].when().online()).await;
        assert_eq!(b.status().clients[0].servers, [a.local().id()]);
        let mut hanging = clients[0]
            .with_timeout(Duration::from_secs(3600))
            .call(HANG, ());
        assert!((&mut hanging).now_or_never().is_none());
        check(|| a.status().servers[0].running, 1).await;
        assert!(within(clients[1].call(HALF, 2)).await.is_err());
        drop(hanging);
        check(|| a.status().servers[0].running, 0).await;
        let hasty = clients[0].with_timeout(Duration::from_millis(10));
        assert!(within(hasty.call(HANG, ())).await.is_err());

        let expected = [
            "half busy 1",
            "half ok 2",
            "half panicked 1",
            "hang cancelled 1",
            "hang timed_out 1",
        ];
        assert_eq!(counted(&b.status().clients[0].methods), expected);
        check(served, expected).await;
    });
}

#[test]
fn client_without_server_names_its_obstacle() {
    simulate(async {
        let [a, b] = pair("obstacles").await;
        let server = |name| a.services().server_builder(name).call(HALF, async |_, n| n);
        let client = |name| b.services().client_builder(name);
        let _servers = [
            server("fits").serve(),
            server("pricing").serve(),
            server("typed").serve(),
            server("guarded").require(|_| false).serve(),
            server("shunned").serve(),
        ];
        let _clients = [
            client("fits").call(HALF).build(),
            client("nowhere").call(HALF).build(),
            client("pricinq").call(HALF).build(),
            client("typed")
                .call(Method::<String, u64>::new("half"))
                .call(HANG)
                .build(),
            client("guarded").call(HALF).build(),
            client("shunned").call(HALF).require(|_| false).build(),
        ];
        let obstacles = || {
            let kind = |it: Missing| (it.obstacle, it.similar);
            let clients = b.status().clients.into_iter();
            clients.map(|it| it.waits.map(kind)).collect::<Vec<_>>()
        };
        let expected = [
            None,
            Some((Obstacle::Ticket, None)),
            Some((Obstacle::Absent, None)),
            Some((Obstacle::Name, Some("pricing".to_owned()))),
            Some((Obstacle::Ticket, None)),
            Some((Obstacle::Type, None)),
        ];
        check(obstacles, expected).await;
        // The client's unknown method has not reached the server's table.
        assert!(a.status().servers.iter().all(|it| it.methods.len() == 1));
    });
}

#[mosaik::group(name = "quota", founders = 1)]
#[derive(Default)]
struct Quota {
    used: u64,
}

#[mosaik::group]
impl Quota {
    #[command]
    fn take(&mut self, amount: u64) {
        self.used = self.used.checked_add(amount).expect("no overflow");
    }

    #[query]
    fn used(&self) -> u64 {
        self.used
    }
}

#[test]
fn member_and_client_count_their_commands_and_queries() {
    simulate(async {
        let [a, b] = pair("group counters").await;
        let (member, client) = (Quota::join(&a), Quota::connect(&b));
        within(member.take_many([1, 2])).await.unwrap();
        assert!(within(member.take(u64::MAX)).await.is_err());
        within(client.take(3)).await.unwrap();
        assert_eq!(within(member.used()).await.unwrap(), 6);
        assert_eq!(within(client.used()).await.unwrap(), 6);
        let calls = |node: &Network| {
            let group = node.status().groups.remove(0);
            counted(&[group.commands, group.queries])
        };
        assert_eq!(
            calls(&a),
            ["command ok 1", "command panicked 1", "query ok 1"]
        );
        assert_eq!(calls(&b), ["command ok 1", "query ok 1"]);
    });
}
