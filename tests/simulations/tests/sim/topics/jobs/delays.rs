//! Messages that are sent for a later time.

use std::{
    assert_matches,
    time::{Duration, UNIX_EPOCH},
};

use futures::{FutureExt as _, future::join_all};
use mosaik::{
    insight::Code,
    topics::{AppendError, DelayedId},
};

use super::scene::{DAY, ROOMY, SECOND, job};
use crate::{
    outbox::site::check_words,
    topics::{
        queues::SHARE,
        reading::Costed,
        store::{Item, PLAIN, TOPIC, item, receive, soon, with_store},
    },
};

#[test]
#[ignore = "long"]
fn delayed_jobs_come_on_time_across_a_restart() {
    with_store(3, ROOMY, async |topic| {
        let began = topic.world.elapsed();
        for (seconds, number) in [(40, 3), (30, 2)] {
            topic
                .producer
                .send_after(seconds * SECOND, job(0, number))
                .await
                .unwrap();
        }
        // A delayed message holds up no other message of its key.
        topic.send_jobs([job(0, 1)]).await;
        let mut worker = topic.reader().share(SHARE).build();
        assert_eq!(worker.recv().await.unwrap().ack().number, 1);
        topic.until_open(0).await;
        topic.crash().await;
        topic.start(ROOMY).await;
        for (seconds, number) in [(30, 2), (40, 3)] {
            assert_eq!(worker.recv().await.unwrap().ack().number, number);
            let due = began + seconds * SECOND;
            assert!((due..due + SECOND).contains(&topic.world.elapsed()));
        }
    });
}

#[test]
#[ignore = "long"]
fn concurrent_messages_keep_their_order_while_the_leader_fails() {
    with_store(3, ROOMY, async |topic| {
        let leader = topic.leader().await;
        let send = async |number: u64| {
            // The first hundred are sent at once, and the others during the failure.
            let pause = Duration::from_millis(4 * number.saturating_sub(100));
            if !pause.is_zero() {
                topic.world.sleep(pause).await;
            }
            let message = job(0, number);
            match number % 4 {
                0 => topic.producer.send(message).await.map(drop),
                _ => topic.producer.send_at(UNIX_EPOCH, message).await.map(drop),
            }
        };
        let failure = async {
            topic.world.sleep(SECOND / 5).await;
            leader.host.crash().await;
        };
        let (sent, ()) = futures::join!(join_all((0..300).map(&send)), failure);
        assert_eq!(sent, vec![Ok(()); 300]);

        let mut reader = topic.reader().build();
        let mut received = Vec::new();
        for _ in 0..300 {
            received.push(reader.recv().await.unwrap().0.number);
        }
        // The sort is stable, so it only separates the two kinds.
        let mut expected = Vec::from_iter(0..300);
        for numbers in [&mut received, &mut expected] {
            numbers.sort_by_key(|number: &u64| number.is_multiple_of(4));
        }
        assert_eq!(received, expected);
    });
}

#[test]
fn message_beyond_the_limit_fails_only_itself_and_the_flush() {
    with_store(1, PLAIN, async |topic| {
        let producer = Item::topic_builder(&topic.desk).max_delayed(1).producer();
        assert_eq!(producer.send_after(DAY, item(1)).now_or_never(), None);
        let (rejected, plain, flushed) = futures::join!(
            producer.send_after(DAY, item(2)),
            producer.send(item(3)),
            producer.flush(),
        );
        assert_matches!(rejected, Err(AppendError::Full(_)));
        assert_eq!(plain.unwrap().offset(), 1);
        assert_matches!(flushed, Err(AppendError::Full(_)));
        assert_eq!(topic.orders().get(TOPIC).await.unwrap().delayed, 1);
    });
}

#[test]
fn messages_come_on_time_after_a_clock_was_a_day_ahead() {
    with_store(1, PLAIN, async |topic| {
        let world = &topic.world;
        let producer = &topic.producer;
        // The due time of a message reveals the time of day in the simulation.
        let id = producer.send_after(DAY, item(0)).await.unwrap();
        let waiting = topic.orders().delayed_message(TOPIC, id).await.unwrap();
        let due = UNIX_EPOCH + Duration::from_millis(waiting.unwrap().due_ms);
        let origin = due - DAY - world.elapsed();
        assert_eq!(topic.orders().cancel_delayed(TOPIC, id).await, Ok(true));

        topic.hosts[0].set_clock(86_400_000);
        topic.send(1..=1).await;
        topic.hosts[0].set_clock(0);
        let mut reader = topic.reader().build();
        receive(&mut reader, [1]).await;

        let began = world.elapsed();
        let at = |seconds: u32| origin + began + seconds * SECOND;
        producer.send_at(at(20), item(3)).await.unwrap();
        let id = producer.send_at(at(3600), item(4)).await.unwrap();
        producer.send_after(8 * SECOND, item(2)).await.unwrap();
        topic.deploy(PLAIN).await;
        for (number, least, most) in [(2, 8, 15), (3, 19, 21)] {
            receive(&mut reader, [number]).await;
            let waited = world.elapsed() - began;
            assert!(
                (least * SECOND..most * SECOND).contains(&waited),
                "{waited:?}"
            );
        }
        assert_eq!(topic.problem(Code::DelayedOverdue).await, None);
        assert_eq!(topic.orders().run_delayed(TOPIC, id).await, Ok(true));
        assert!(soon(receive(&mut reader, [4])).await.is_some());
    });
}

#[test]
fn key_is_known_while_waiting_and_afterwards() {
    with_store(1, PLAIN, async |topic| {
        let send = async |delay, number| {
            let sent = topic
                .producer
                .send_after_if_new("key", delay, item(number))
                .await?;
            assert_eq!(sent.value, DelayedId::of_key("key"));
            Ok(sent.is_repetition)
        };
        let mut reader = topic.reader().build();
        assert_eq!(send(DAY, 1).await, Ok(false));
        assert_eq!(send(SECOND, 1).await, Ok(true));
        assert_eq!(send(SECOND, 2).await, Err(AppendError::KeyReused));
        assert!(soon(reader.recv()).await.is_none());

        // Cancelling frees the key.
        let id = DelayedId::of_key("key");
        assert_eq!(id.to_string().parse(), Ok(id));
        assert_eq!(topic.orders().cancel_delayed(TOPIC, id).await, Ok(true));
        assert_eq!(send(DAY, 3).await, Ok(false));
        assert_eq!(topic.orders().run_delayed(TOPIC, id).await, Ok(true));
        receive(&mut reader, [3]).await;
        assert_eq!(topic.orders().cancel_delayed(TOPIC, id).await, Ok(false));
        assert_eq!(send(SECOND, 3).await, Ok(true));
        assert_eq!(send(SECOND, 4).await, Err(AppendError::KeyReused));
        topic.producer.send_once("key", item(5)).await.unwrap();
        receive(&mut reader, [5]).await;
        assert!(soon(reader.recv()).await.is_none());
    });
}

#[test]
fn limits_reject_further_delayed_messages() {
    with_store(1, PLAIN, async |topic| {
        let builder = || Item::topic_builder(&topic.desk);
        topic.producer.send_after(DAY, item(1)).await.unwrap();
        for limited in [builder().max_delayed(1), builder().max_delayed_bytes(1500)] {
            let sent = limited.producer().send_after(DAY, item(2)).await;
            assert_matches!(sent, Err(AppendError::Full(_)));
        }
        assert_eq!(topic.orders().get(TOPIC).await.unwrap().delayed, 1);
    });
}

#[test]
fn health_reports_the_limit_until_a_message_leaves_or_fits() {
    with_store(1, PLAIN, async |topic| {
        let limited = Item::topic_builder(&topic.desk).max_delayed(2).producer();
        let reject = async || {
            let sent = limited.send_after(DAY, item(3)).await;
            assert_matches!(sent, Err(AppendError::Full(_)));
            topic.until_fault("refuses delayed messages").await;
            assert!(topic.problem(Code::TopicFull).await.is_some());
        };
        let first = limited.send_after(DAY, item(1)).await.unwrap();
        limited.send_after(DAY, item(2)).await.unwrap();
        reject().await;
        assert_eq!(topic.orders().cancel_delayed(TOPIC, first).await, Ok(true));
        topic.until_healthy().await;

        limited.send_after(DAY, item(1)).await.unwrap();
        reject().await;
        // This producer has the default limit.
        topic.producer.send_after(DAY, item(3)).await.unwrap();
        topic.until_healthy().await;
    });
}

#[test]
fn waiting_message_keeps_its_type_registered() {
    with_store(1, PLAIN, async |topic| {
        let id = topic.producer.send_after(DAY, item(1)).await.unwrap();
        let other = Costed::topic_builder(&topic.desk).named(TOPIC).producer();
        let sent = other.send(Costed { cents: 1 }).await;
        assert_matches!(sent, Err(AppendError::Refused(_)));
        let waiting = topic.orders().delayed_message(TOPIC, id).await.unwrap();
        assert_eq!(waiting.unwrap().value["number"], 1);
    });
}

#[test]
#[ignore = "long"]
fn due_messages_wait_in_order_for_a_full_topic() {
    with_store(1, PLAIN, async |topic| {
        let mut reader = topic.reader().name("slow").build();
        topic.send(1..=1).await;
        receive(&mut reader, [1]).await;
        let (last, _) = topic.fill(2).await;
        for number in 100..103 {
            topic
                .producer
                .send_at(UNIX_EPOCH, item(number))
                .await
                .unwrap();
        }
        topic.pass(6).await;
        check_words(
            topic.problem(Code::DelayedOverdue).await.unwrap().cause,
            "3 delayed",
        );
        let position = receive(&mut reader, 2..=last).await;
        reader.commit(position).await.unwrap();
        receive(&mut reader, 100..103).await;
        assert_eq!(topic.problem(Code::DelayedOverdue).await, None);
    });
}

#[test]
#[ignore = "long"]
fn backup_holds_delayed_messages_and_the_pause() {
    with_store(1, ROOMY, async |topic| {
        let id = topic.producer.send_after(DAY, job(0, 1)).await.unwrap();
        topic.orders().pause(TOPIC, SHARE).await.unwrap();
        let backup = topic.back_up().await;

        topic.begin_empty(ROOMY).await;
        topic.restore(&backup).await;
        let starts = topic.work(1, |_, _| async { Ok(()) });
        assert_eq!(topic.orders().run_delayed(TOPIC, id).await, Ok(true));
        topic.until_open(1).await;
        topic.pass(10).await;
        assert_eq!(starts.count(), 0);
        topic.orders().resume(TOPIC, SHARE).await.unwrap();
        topic.until_started(&starts, &[1]).await;
    });
}
