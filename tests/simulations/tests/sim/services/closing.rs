//! Subscriptions whose server closes or pauses.

use mosaik::groups::Preference;
use mosaik_tests::machines::Counter;

use super::*;

struct Ticker;

#[mosaik::service]
impl Ticker {
    #[call]
    fn watch(&self, caller: &Caller) -> impl Stream<Item = u8> {
        stream::iter([1]).chain(stream::pending().take_until(caller.closing()))
    }
}

#[test]
fn subscription_can_end_when_its_server_leaves() {
    for end in ["pause", "close", "shutdown"] {
        Simulation::DEFAULT.run(async |world| {
            let venues = Venues::start(world, 1).await;
            let network = &venues.servers[0].as_ref().unwrap().0;
            let serving = Ticker.serve(network);
            let mut watches = [network, &venues.node].map(|it| Ticker::client(it).watch());
            for watch in &mut watches {
                assert_eq!(watch.recv().await, Ok(Some(1)));
                timeout(SECOND, watch.recv()).await.unwrap_err();
            }
            let began = Instant::now();
            match end {
                "pause" => serving.pause(),
                "close" => serving.close().await,
                _ => network.shutdown().await,
            }
            for watch in &mut watches {
                assert_eq!(watch.recv().await, Ok(None), "{end}");
            }
            assert!(began.elapsed() < MS * 500, "{end}");
        });
    }
}

#[test]
#[ignore = "heavy"]
fn shutdown_keeps_lead_for_handler_but_not_for_stream() {
    Simulation::DEFAULT.run(async |world| {
        let mut venues = Venues::empty(world, 1).await;
        venues
            .serve_with(0, false, |it| it.grace(SECOND * 60))
            .await;
        let network = &venues.servers[0].as_ref().unwrap().0;
        let builder = |it: &Network| it.groups().builder::<Counter>("counter").founders(2);
        let own = builder(network).preference(Preference::Prefer).join();
        let other = builder(&venues.node).join();
        world.sleep(SECOND * 30).await;
        let mut items = venues.client.buy_and_watch(1, 5000);
        timeout(SECOND, items.recv()).await.unwrap_err();
        let watched = async {
            assert!(items.recv().await.unwrap().is_some() && own.is_leader());
            for _ in 0..20 {
                world.sleep(SECOND).await;
                assert!(other.is_leader());
                own.execute(1).await.unwrap();
            }
            drop(items);
        };
        let began = Instant::now();
        tokio::join!(biased; network.shutdown(), watched);
        assert!(began.elapsed() < SECOND * 30);
    });
}

#[test]
fn stream_of_frozen_client_gets_no_second_grace() {
    Simulation::DEFAULT.run(async |world| {
        let mut venues = Venues::empty(world, 1).await;
        venues.serve_with(0, false, |it| it.grace(SECOND)).await;
        let mut items = venues.client.depth(1, 100_000);
        items.recv().await.unwrap();
        venues.hosts[1].pause();
        let (network, serving) = venues.servers[0].as_ref().unwrap();
        drop(timeout(MS * 1500, network.shutdown()).await);
        assert!(serving.explain().to_string().contains("0 client(s)"));
    });
}
