//! Order, repetitions, starts, secrets and types.

use std::assert_matches;

use futures::{future::join_all, stream};
use mosaik::topics::{AppendError, ReadError, TopicMember};

use super::store::{Item, PLAIN, TOPIC, item, member, receive, with_store};
use crate::outbox::site::{Program, check_words};

#[mosaik::stream(retain = "1h", join = tag("items"))]
struct Priced {
    #[key]
    key: u64,
    filler: String,
    number: u64,
    #[serde(default)]
    cents: u64,
}

#[mosaik::stream(retain = "1h", join = tag("items"))]
struct Noted {
    #[serde(default)]
    note: String,
    #[serde(default)]
    cents: u64,
    #[key]
    key: u64,
    number: u64,
    filler: String,
}

/// Cannot read an [`Item`].
#[mosaik::stream(retain = "1h", join = tag("items"))]
#[derive(Debug)]
pub(super) struct Costed {
    pub(super) cents: u64,
}

#[test]
#[ignore = "long"]
fn concurrent_sends_keep_their_order() {
    with_store(3, PLAIN, async |store| {
        let sent = join_all((1..=20).map(|it| store.producer.send(item(it)))).await;
        store
            .producer
            .send_all(stream::iter((21..=50).map(item)))
            .await
            .unwrap();
        for node in store.running() {
            let mut reader = Item::consumer(&node.seat.network);
            for (number, position) in (1..).zip(&sent) {
                assert_eq!(Ok(receive(&mut reader, [number]).await), *position);
            }
            receive(&mut reader, 21..=50).await;
        }
    });
}

#[test]
fn send_once_knows_its_keys_after_a_restart() {
    with_store(1, PLAIN, async |store| {
        let send = async |numbers: [u64; 3]| {
            let producer = Item::producer(&store.desk);
            let sent = join_all(numbers.map(|it| producer.send_once(it, item(it)))).await;
            Vec::from_iter(sent.into_iter().map(Result::unwrap))
        };
        let first = send([1, 1, 2]).await;
        store.crash().await;
        store.start(PLAIN).await;
        let second = send([2, 3, 1]).await;
        assert_eq!(
            [first[1], second[2], second[0]],
            [first[0], first[0], first[2]]
        );
        assert_eq!(second[1].offset(), 3);
        store.check(1..=3).await;
    });
}

#[test]
fn reused_key_fails_only_its_own_message() {
    with_store(1, PLAIN, async |store| {
        let producer = Item::producer(&store.desk);
        // The messages of one call share a batch. The results are the offsets, and whether each is a repetition.
        let send = async |messages: &[(&str, u64)]| {
            let sends = messages
                .iter()
                .map(|(key, number)| producer.send_if_new(key, item(*number)));
            let (sent, flushed) = futures::join!(join_all(sends), producer.flush());
            assert_eq!(flushed.is_ok(), sent.iter().all(Result::is_ok));
            Vec::from_iter(
                sent.into_iter()
                    .map(|sent| sent.map(|sent| (sent.value.offset(), sent.is_repetition))),
            )
        };
        let reused = || Err(AppendError::KeyReused);
        let sent = send(&[("a", 1), ("a", 9), ("a", 1), ("b", 2)]).await;
        assert_eq!(
            sent,
            [Ok((1, false)), reused(), Ok((1, true)), Ok((2, false))]
        );
        let backup = store.back_up().await;
        let sent = send(&[("b", 1), ("c", 9), ("b", 2)]).await;
        assert_eq!(sent, [reused(), Ok((3, false)), Ok((2, true))]);

        // The restore forgets the key `c`, and keeps the requests of the other keys.
        store.restore(&backup).await;
        store.crash().await;
        store.start(PLAIN).await;
        let sent = send(&[("a", 2), ("c", 3), ("a", 1)]).await;
        assert_eq!(sent, [reused(), Ok((3, false)), Ok((1, true))]);
        store.check(1..=3).await;
    });
}

#[test]
fn reader_starts_at_a_position_a_time_or_the_end() {
    with_store(1, PLAIN, async |store| {
        store.send(1..=10).await;
        store.until_segments(2).await;
        let mut latest = store.reader().latest().build();
        latest.when().online().await;
        store.send(11..=11).await;
        receive(&mut latest, [11]).await;

        let mut all = store.reader().build();
        for number in 1..=10 {
            let position = receive(&mut all, [number]).await;
            receive(&mut store.reader().resume(position).build(), [number + 1]).await;
            receive(
                &mut store.reader().since(all.stored_at().unwrap()).build(),
                [number],
            )
            .await;
        }
        store.send(12..=70).await;
        let mut late = store.reader().since(all.stored_at().unwrap()).build();
        assert_matches!(late.recv().await, Err(ReadError::Dropped { .. }));
    });
}

#[test]
fn wrong_key_gets_no_datum_and_no_job() {
    let program: Program<TopicMember> = |seat| member(seat).key("right").join();
    with_store(1, program, async |store| {
        let with = |key| Item::topic_builder(&store.desk).key(key);
        with("right").producer().send(item(1)).await.unwrap();
        receive(&mut with("right").consumer(), [1]).await;
        for node in [store.desk.clone(), store.network().await] {
            let wrong = || Item::topic_builder(&node).key("wrong");
            let (producer, mut reader, mut worker) = (
                wrong().producer(),
                wrong().consumer(),
                wrong().consumer_builder().share("all").build(),
            );
            let results = futures::join!(producer.send(item(2)), reader.recv(), worker.recv());
            assert_matches!(
                results,
                (
                    Err(AppendError::Refused(_)),
                    Err(ReadError::Refused(_)),
                    Err(ReadError::Refused(_))
                )
            );
        }
        let mut worker = with("right").consumer_builder().share("all").build();
        assert_eq!(worker.recv().await.unwrap().ack().number, 1);
    });
}

#[test]
fn three_schemas_are_read_by_each_type() {
    with_store(1, PLAIN, async |store| {
        let priced = Priced::topic_builder(&store.desk).named(TOPIC).producer();
        let noted = || Noted::topic_builder(&store.desk).named(TOPIC);
        let costed = || Costed::topic_builder(&store.desk).named(TOPIC);
        let mut worker = noted().consumer_builder().share("all").build();
        for key in [1, 4] {
            let filler = || item(key).filler;
            store.send(key..=key).await;
            priced
                .send(Priced {
                    key,
                    number: key + 1,
                    filler: filler(),
                    cents: 5,
                })
                .await
                .unwrap();
            noted()
                .producer()
                .send(Noted {
                    key,
                    number: key + 2,
                    filler: filler(),
                    cents: 7,
                    note: "new".into(),
                })
                .await
                .unwrap();
        }
        let refused = costed().producer().send(Costed { cents: 1 }).await;
        check_words(
            refused.unwrap_err(),
            "cannot read the messages that the topic retains",
        );
        let mut jobs = Vec::new();
        while jobs.len() < 6 {
            jobs.push(worker.recv().await.unwrap().ack());
        }
        jobs.sort_by_key(|it| it.number);
        store.until_segments(1).await;
        store.crash().await;
        store.start(PLAIN).await;

        store.check(1..=6).await;
        let mut newest = noted().consumer();
        for (job, expected) in jobs.iter().zip([(0, ""), (5, ""), (7, "new")].repeat(2)) {
            let (datum, _) = newest.recv().await.unwrap();
            assert_eq!(
                [(datum.cents, &*datum.note), (job.cents, &*job.note)],
                [expected; 2]
            );
        }
        let mut strict = costed().consumer();
        for _ in 0..2 {
            assert_matches!(strict.recv().await, Err(ReadError::Unreadable { position, .. }) if position.offset() == 1);
        }
        assert!(strict.skip_gap());
        assert_eq!(strict.recv().await.unwrap().0.cents, 5);
    });
}
