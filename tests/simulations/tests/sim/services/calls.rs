//! Each way to call a service, and the calls that are rejected before they are sent.

use std::{sync::Arc, time::Duration};

use futures::{Stream, StreamExt as _, stream};
use mosaik::{
    Network,
    services::{CallError, Caller, Cause, MAX_MESSAGE, Method, Outcome},
    sim::World,
    tickets::{Algorithm, Jwt, JwtIssuer},
};
use mosaik_tests::{Simulation, within};
use serde::{Deserialize, Serialize};

use crate::nodes::node;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct UnknownSymbol;

impl std::fmt::Display for UnknownSymbol {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("unknown symbol")
    }
}

impl std::error::Error for UnknownSymbol {}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Fill {
    buyer: mosaik::PeerId,
    cents: u64,
}

struct Venue {
    book: Arc<Vec<u64>>,
}

#[mosaik::service(name = "pricing", timeout = "20s", max_concurrent = 256)]
impl Venue {
    #[call(idempotent)]
    async fn quote(&self, symbol: String) -> Result<u64, UnknownSymbol> {
        (symbol == "ETH").then(|| self.book[0]).ok_or(UnknownSymbol)
    }

    #[call]
    async fn buy(&self, caller: &Caller, symbol: String, size: u64) -> Result<Fill, UnknownSymbol> {
        let cents = self.quote(symbol).await? * size;
        Ok(Fill {
            buyer: caller.peer(),
            cents,
        })
    }

    #[call]
    fn depth(&self, _symbol: String) -> impl Stream<Item = u64> + Send + use<> {
        stream::iter(self.book.to_vec())
    }

    #[call]
    fn repeat(&self, text: String, times: usize) -> String {
        text.repeat(times)
    }

    #[call]
    fn texts(&self, lengths: Vec<usize>) -> impl Stream<Item = String> {
        stream::iter(lengths).map(|len| "x".repeat(len))
    }
}

fn venue() -> Venue {
    Venue {
        book: Arc::new(vec![250, 251, 252]),
    }
}

async fn pair(world: &World) -> [Network; 2] {
    let first = node(world, &[]).await;
    let second = node(world, &[&first]).await;
    [first, second]
}

fn failure<T>(result: Result<T, CallError>) -> (Outcome, Cause) {
    let error = result.err().expect("an error");
    (error.outcome(), error.cause())
}

#[test]
fn declared_service_answers_in_each_way() -> anyhow::Result<()> {
    Simulation::DEFAULT.run(async |world| {
        let [a, b] = pair(world).await;
        let (serving, _local) = (venue().serve(&a), venue().serve(&b));
        let venue = Venue::client(&b);
        within(venue.when().at_least(2)).await;
        assert_eq!(venue.quote("ETH".into()).await??, 250);
        assert_eq!(
            venue.at(a.local().id()).quote("DOGE".into()).await?,
            Err(UnknownSymbol)
        );
        let fill = venue.by_key("alice").buy("ETH".into(), 2).await??;
        assert_eq!(
            fill,
            Fill {
                buyer: b.local().id(),
                cents: 500
            }
        );
        assert_eq!(
            venue.depth("ETH".into()).collect::<Vec<_>>().await,
            [Ok(250), Ok(251), Ok(252)]
        );
        assert_eq!(venue.all().quote("ETH".into()).count().await, 2);
        assert!(
            a.discovery().me().services().eq(["pricing"])
                && a.discovery().me().topics().count() == 0
        );
        within(serving.close()).await;
        within(venue.when().at_least(2).not()).await;
        assert_eq!(venue.quote("ETH".into()).await??, 250);
        Ok(())
    })
}

#[test]
fn message_over_limit_fails_at_its_sender() {
    Simulation::DEFAULT.run(async |world| {
        let [a, b] = pair(world).await;
        let (_serving, venue) = (venue().serve(&a), Venue::client(&b));
        let error = venue.repeat("x".repeat(MAX_MESSAGE), 1).await.unwrap_err();
        assert!(
            error
                .to_string()
                .starts_with("`pricing.repeat` failed, and did not run: the request has"),
            "{error}"
        );
        assert_eq!(
            failure(venue.repeat("x".into(), MAX_MESSAGE).await),
            (Outcome::Ran, Cause::TooLarge)
        );
        let mut texts = venue.texts(vec![1, MAX_MESSAGE, 1]);
        assert_eq!(texts.recv().await, Ok(Some("x".into())));
        assert_eq!(failure(texts.recv().await), (Outcome::Ran, Cause::TooLarge));
        assert_eq!(texts.recv().await, Ok(None));
        // The length of the text takes four bytes.
        assert_eq!(
            venue
                .repeat("x".into(), MAX_MESSAGE - 4)
                .await
                .unwrap()
                .len(),
            MAX_MESSAGE - 4
        );
    });
}

#[test]
fn both_sides_need_the_ticket() {
    Simulation::DEFAULT.run(async |world| {
        const SECRET: &str = "a secret that is long enough for HS256";
        struct Vault;

        #[mosaik::service(name = "vault with tickets", ticket = Self::validator())]
        impl Vault {
            #[call]
            fn open(&self) {}

            fn validator() -> Jwt {
                Jwt::secret(Algorithm::Hs256, SECRET).unwrap()
            }
        }

        let nodes = pair(world).await;
        let (_serving, vault) = (Vault.serve(&nodes[0]), Vault::client(&nodes[1]));
        for (node, cause) in nodes.iter().zip(["ticket", "the server refuses this node"]) {
            let is_named = || vault.explain().cause().is_some_and(|it| it.contains(cause));
            within(async {
                while !is_named() {
                    let call = vault.with_timeout(Duration::from_millis(20)).open();
                    assert_eq!(failure(call.await), (Outcome::DidNotRun, Cause::NoServer));
                }
            })
            .await;
            let issuer = JwtIssuer::secret(Algorithm::Hs256, SECRET).unwrap();
            let ticket = issuer.issue(node.local().id(), Duration::from_secs(3600));
            node.discovery().add_ticket(ticket.unwrap()).unwrap();
        }
        assert_eq!(vault.open().await, Ok(()));
    });
}

#[test]
fn invalid_declarations_are_refused_with_their_reason() {
    Simulation::DEFAULT.run(async |world| {
        let node = node(world, &[]).await;
        let services = node.services();
        #[derive(serde::Serialize, serde::Deserialize)]
        struct Uneven {
            #[serde(skip_deserializing)]
            size: u8,
            side: u8,
        }
        let serving = services.serve("uneven", async |request: Uneven| request);
        assert!(
            serving
                .explain()
                .cause()
                .unwrap()
                .contains("a type of `call` cannot be used")
        );
        let uneven = services.client::<Uneven, ()>("uneven");
        assert_eq!(
            failure(uneven.call(Uneven { size: 1, side: 1 }).await),
            (Outcome::DidNotRun, Cause::Misdeclared)
        );
        assert!(!services.serve("", async |()| ()).is_online());

        const PING: Method<(), ()> = Method::new("ping");
        let twice = services
            .client_builder("twice")
            .call(PING)
            .stream(PING)
            .build();
        assert!(twice.explain().cause().unwrap().contains("declared twice"));
        let client = services.client_builder("ping").call(PING).build();
        assert_eq!(
            failure(client.stream(PING, ()).recv().await),
            (Outcome::DidNotRun, Cause::Misdeclared)
        );
    });
}
