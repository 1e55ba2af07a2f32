//! The methods that all handles and all streams share. This file imports no `StreamExt`.

use futures::{FutureExt as _, future::FusedFuture};
use mosaik::{
    Ctx, Topic as _,
    collections::{Cell, Map},
    groups::Cursor,
    streams::Lag,
};
use mosaik_tests::simulate;

#[mosaik::stream]
#[derive(Debug)]
struct Order(u64);

#[mosaik::group(founders = 2, event = u64)]
#[derive(Default)]
struct Tally;

#[mosaik::group]
impl Tally {
    #[command]
    fn count(&mut self, ctx: &Ctx) {
        ctx.emit(1_u64);
    }
}

#[mosaik::replicated(founders = 2)]
struct Shop {
    open: Cell<bool>,
}

/// Checks that all ways to ask each handle agree on whether it is online.
macro_rules! check {
    ($online:expr; $($handle:expr),+) => {$(
        let (name, when) = (stringify!($handle), $handle.when());
        match $online {
            true => when.offline().not().await,
            false => when.online().not().await,
        }
        assert_eq!($handle.is_online(), $online, "{name}");
        assert_eq!(when.online().holds(), $online, "{name}");
        assert_ne!(when.not().online().holds(), $online, "{name}");
        assert_eq!(when.not().online().not().holds(), $online, "{name}");
        let text = $handle.explain().to_string();
        assert_eq!(text.contains(": online"), $online, "{name}: {text}");
    )+};
}

/// Checks that each stream ends, and stays ended.
macro_rules! check_end {
    ($($stream:ident),+) => {$(
        assert!(!usable($stream.next()).is_terminated(), stringify!($stream));
        while $stream.next().await.is_some() {}
        assert!($stream.next().is_terminated(), stringify!($stream));
        assert!($stream.next().await.is_none(), stringify!($stream));
        assert!($stream.recv().await.is_err(), stringify!($stream));
    )+};
}

fn usable<F: FusedFuture + Send + Unpin>(future: F) -> F {
    future
}

#[test]
fn every_handle_reports_whether_it_is_online() {
    simulate(1, 3, async |fleet| {
        let [a, b, c] = &fleet.nodes[..] else {
            unreachable!()
        };
        let lines = |node: &mosaik::Network| node.streams().topic::<String>("lines");
        let producer = lines(a).lag(Lag::DropOldest).produce();
        let consumer = Order::consumer(a);
        let worker = Order::consumer_builder(a).share("desk").build();
        let (group, client) = (Tally::join(a), Tally::connect(c));
        let (writer, reader) = (Shop::writer(a), Shop::reader(c));
        let prices = |node| Map::<u8, u8>::builder(node, "prices").founders(2);
        let (map, map_reader) = (prices(a).writer(), prices(c).reader());
        check!(false; producer, consumer, worker, group, client);
        check!(false; writer, reader, writer.open, map, map_reader);
        let text = producer.explain().to_string();
        assert!(
            text.contains("`lines`") && !text.contains("Order"),
            "{text}"
        );

        let _streams = (lines(b).consume(), Order::producer(b));
        let _groups = (Tally::join(b), Shop::writer(b), prices(b).writer());
        check!(true; producer, consumer, worker, group, client);
        check!(true; writer, reader, writer.open, map, map_reader);

        a.shutdown().await;
        for text in [producer.explain(), consumer.explain(), worker.explain()] {
            assert!(text.to_string().contains("shut down"), "{text}");
        }
    });
}

#[test]
fn conditions_chain_in_any_order() {
    simulate(1, 2, async |fleet| {
        let (a, b) = (&fleet.nodes[0], &fleet.nodes[1]);
        let stores = [Shop::writer(a), Shop::writer(b)];
        let when = stores[0].when();
        when.voters(2).leader().online().await;
        assert!(when.online().leader().voters(2).holds());
        assert!(when.online().not().voters(3).holds() && when.voters(3).online().not().holds());
        assert!(!when.not().voters(2).online().holds());

        stores[1].when().online().await;
        assert_eq!(stores[0].id(), stores[1].open.id());
        for store in &stores {
            assert_eq!(store.leader_term().is_some(), store.is_leader());
            assert_eq!(store.leader_token().await.is_some(), store.is_leader());
        }

        let (producer, _consumer) = (Order::producer(a), Order::consumer(b));
        let when = producer.when();
        when.at_least(1).await;
        let mut tagged = when.with_tag("known").at_least(1);
        assert!((&mut tagged).now_or_never().is_none());
        b.discovery().add_tags(["known"]).unwrap();
        tagged.await;
        assert!(when.not().at_least(2).with_tag("known").holds());
        b.discovery().remove_tags(["known"]);
        when.not().with_tag("known").await;
    });
}

#[test]
fn every_stream_has_next_and_recv() {
    simulate(1, 2, async |fleet| {
        let (a, b) = (&fleet.nodes[0], &fleet.nodes[1]);
        let (mut peers, mut catalogs) = (a.discovery().events(), a.discovery().watch());
        let (group, shop) = (Tally::join(a), Shop::writer(a));
        let _others = (Tally::join(b), Shop::writer(b));
        let (mut events, mut follower) = (group.events(), group.follow_from(Cursor::START));
        let mut changes = shop.open.changes_from(Cursor::START);
        let producer = Order::producer(a);
        let (mut consumer, mut letters) = (Order::consumer(a), producer.abandoned());
        let mut worker = Order::consumer_builder(a).share("desk").build();
        producer.when().at_least(2).await;

        // A cancelled `next` loses nothing.
        assert!(consumer.next().now_or_never().is_none());
        producer.send(Order(7)).await.unwrap();
        assert_eq!(consumer.next().await.unwrap().0, 7);
        worker.next().await.unwrap().ack();
        group.when().online().await;
        group.count().await.unwrap();
        follower.next().await.unwrap().unwrap();
        events.recv().await.unwrap();
        changes.recv().await.unwrap();
        catalogs.recv().await.unwrap();

        a.shutdown().await;
        check_end!(
            peers, catalogs, events, follower, changes, consumer, letters, worker
        );
    });
}
