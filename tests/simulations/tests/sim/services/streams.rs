//! Answer streams that can fail to open, that run beside large messages, or whose server closes.

use futures::TryStreamExt as _;
use mosaik::services::{CallRefusal, Method};

use super::*;

#[mosaik::service(name = "feed", timeout = "60s")]
trait Feed {
    /// For each step, waits for its milliseconds and yields a text of its length.
    #[call(refusable)]
    async fn play(
        &self,
        steps: Vec<(u32, usize)>,
    ) -> Result<Result<impl Stream<Item = String>, u8>, CallRefusal>;

    #[call(refusable)]
    fn snapshot(&self, len: usize) -> Result<String, CallRefusal> {
        Ok("x".repeat(len))
    }
}

struct Player;

impl Feed for Player {
    async fn play(
        &self,
        steps: Vec<(u32, usize)>,
    ) -> Result<Result<impl Stream<Item = String>, u8>, CallRefusal> {
        match steps[..] {
            [] => Ok(Err(7)),
            [(0, 0)] => Err(CallRefusal::new("silence")),
            _ => Ok(Ok(stream::iter(steps).then(|(millis, len)| async move {
                sleep(MS * millis).await;
                "x".repeat(len)
            }))),
        }
    }
}

async fn start(world: &World) -> (Venues<'_>, Serving, FeedClient) {
    let venues = Venues::start(world, 1).await;
    let serving = Player.serve(&venues.servers[0].as_ref().unwrap().0);
    let feed = FeedClient::new(&venues.node);
    feed.when().online().await;
    (venues, serving, feed)
}

#[test]
fn fallible_stream_opens_before_its_first_item() {
    Simulation::DEFAULT.run(async |world| {
        let (_venues, _serving, feed) = start(world).await;
        assert_eq!(feed.play(vec![]).await.unwrap().err(), Some(7));
        check(
            feed.play(vec![(0, 0)]).await,
            Outcome::DidNotRun,
            Cause::Refused,
        );
        let late = feed
            .with_timeout(SECOND)
            .play(vec![(5000, 0), (0, 1)])
            .await;
        assert_eq!(
            late.unwrap()
                .unwrap()
                .try_collect::<Vec<_>>()
                .await
                .unwrap(),
            ["", "x"]
        );
    });
}

#[test]
fn fallible_stream_meets_stream_of_results() {
    const FALLIBLE: Method<(), Result<u8, u8>> = Method::new("fallible");
    const RESULTS: Method<(), Result<u8, u8>> = Method::new("results");
    Simulation::DEFAULT.run(async |world| {
        let node = simulated(world, &world.host("a")).await;
        let _serving = node
            .services()
            .server_builder("both")
            .fallible_stream(FALLIBLE, async |_, ()| Ok(stream::iter([1])))
            .stream(RESULTS, |_, ()| stream::iter([Ok(1), Err(2)]))
            .serve();
        let client = node
            .services()
            .client_builder("both")
            .stream(FALLIBLE)
            .stream(RESULTS)
            .build();
        assert_eq!(
            client.stream(FALLIBLE, ()).collect::<Vec<_>>().await,
            [Ok(Ok(1))]
        );
        let mut items = client.fallible_stream(RESULTS, ()).await.unwrap().unwrap();
        assert_eq!(items.recv().await, Ok(Some(1)));
        check(items.recv().await, Outcome::Ran, Cause::Undecodable);
    });
}

#[test]
fn light_stream_passes_large_answer() {
    Simulation::DEFAULT.run(async |world| {
        let (_venues, _serving, feed) = start(world).await;
        // The large answer fills the window of its lane for many round trips.
        world.set_conditions(Conditions {
            latency: MS * 500,
            ..Conditions::default()
        });
        let mut ticks = feed.play(vec![(20, 1000); 200]).await.unwrap().unwrap();
        let large = tokio::spawn(feed.snapshot(15_000_000));
        while timeout(MS * 50, ticks.recv())
            .await
            .unwrap()
            .unwrap()
            .is_some()
        {}
        large.await.unwrap().unwrap();
    });
}

#[test]
fn items_keep_their_order_across_lanes() {
    Simulation::DEFAULT.run(async |world| {
        let (_venues, _serving, feed) = start(world).await;
        world.set_conditions(Conditions::bad());
        let step = |at: usize| match at % 50 {
            0 => (1000, at),
            49 => (0, 400_000 + at),
            _ => (0, 3000 + at),
        };
        let items = feed
            .play((0..200).map(step).collect())
            .await
            .unwrap()
            .unwrap();
        let lengths: Vec<_> = items.map(|it| it.unwrap().len()).collect().await;
        assert!(lengths.into_iter().eq((0..200).map(|at| step(at).1)));
    });
}

#[test]
fn closing_gives_streams_their_grace() {
    for (is_shutdown, items) in [(false, 3), (true, 3), (false, 9), (true, 9)] {
        Simulation::DEFAULT.run(async |world| {
            let (mut venues, serving, feed) = start(world).await;
            let ticks = feed.play(vec![(1100, 1); items]).await.unwrap().unwrap();
            let began = Instant::now();
            match is_shutdown {
                true => venues.shut_down(0).await,
                false => serving.close().await,
            }
            assert_eq!(began.elapsed().as_secs(), items.min(5) as u64);
            let mut ticks: Vec<_> = ticks.collect().await;
            if items > 4 {
                check(ticks.pop().unwrap(), Outcome::Ran, Cause::Closing);
            }
            assert_eq!(ticks, vec![Ok("x".to_owned()); items.min(4)]);
        });
    }
}
