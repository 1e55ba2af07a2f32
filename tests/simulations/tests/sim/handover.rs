//! A consumer that is older than a fenced producer gets its datums from the first, or an event for the gap.

use std::{ops::Range, time::Duration};

use futures::stream;
use mosaik::{Consumer, Producer, Topic as _, sim::Conditions, streams::Event};

use crate::fleet::{Fleet, simulate};

#[mosaik::stream(capacity = 64, producer_require = |peer| !peer.has_tag("banned"))]
#[derive(Debug, PartialEq)]
struct Line {
    #[key]
    parity: u64,
    number: u64,
}

/// The node whose consumers come late. Nodes 0 and 1 lead.
const LATE: usize = 2;
/// Longer than any timeout or back-off of streams.
const QUIET: Duration = Duration::from_secs(40);

fn scenario(test: impl AsyncFn(&Fleet<'_>)) {
    simulate(2, 3, async |fleet| {
        for node in &fleet.nodes {
            until(&fleet, || node.discovery().catalog().len() == 2).await;
        }
        let slow = Conditions {
            latency: Duration::from_millis(200),
            ..Conditions::lan()
        };
        for host in &fleet.hosts[..LATE] {
            fleet
                .world
                .set_link(&fleet.hosts[LATE], host, Some(slow.clone()));
        }
        test(&fleet).await;
    });
}

async fn until(fleet: &Fleet<'_>, holds: impl Fn() -> bool) {
    while !holds() {
        fleet.world.sleep(Duration::from_millis(1)).await;
    }
}

fn line(number: u64) -> Line {
    Line {
        parity: number % 2,
        number,
    }
}

/// Begins a turn, and flushes `numbers` to a consumer on the same node. No other consumer may delay that.
async fn turn(fleet: &Fleet<'_>, at: usize, token: u64, numbers: Range<u64>) -> Producer<Line> {
    let (_local, began) = (Line::consumer(&fleet.nodes[at]), fleet.world.elapsed());
    let producer = Line::producer_builder(&fleet.nodes[at])
        .fence(token)
        .build();
    producer
        .send_all(stream::iter(numbers.map(line)))
        .await
        .unwrap();
    producer.flush().await.unwrap();
    assert!(fleet.world.elapsed() - began < Duration::from_millis(100));
    producer
}

/// All further datums and gaps.
async fn rest(consumer: &mut Consumer<Line>) -> Vec<Event<Line>> {
    let mut events = Vec::new();
    while let Ok(event) = tokio::time::timeout(QUIET, consumer.next_event()).await {
        events.extend(event.filter(|it| !matches!(it, Event::Joined(_) | Event::Left(_))));
    }
    events
}

fn datums(numbers: impl IntoIterator<Item = u64>) -> Vec<Event<Line>> {
    numbers.into_iter().map(line).map(Event::Datum).collect()
}

fn lagged<T>(fleet: &Fleet<'_>, missed: u64) -> Event<T> {
    Event::Lagged {
        producer: fleet.hosts[0].peer(),
        missed,
    }
}

fn cut_off(fleet: &Fleet<'_>) {
    fleet
        .world
        .partition(&fleet.hosts[..LATE], &fleet.hosts[LATE..]);
}

#[test]
fn only_older_consumers_start_at_first_datum() {
    scenario(async |fleet| {
        let at = |at: usize| Line::consumer_builder(&fleet.nodes[at]);
        let older = [at(0), at(LATE), at(LATE).passive(), at(LATE).history(0)].map(|it| it.build());
        let mut keyed = at(LATE).keys([1]).build();
        let producer = turn(fleet, 0, 1, 0..5).await;
        keyed.when().online().await;
        let restarted = fleet.restart(1).await;
        let younger = [at(0).build(), at(LATE).build(), Line::consumer(&restarted)];
        for consumer in &younger {
            consumer.when().online().await;
        }
        producer.send(line(5)).await.unwrap();
        assert_eq!(rest(&mut keyed).await, datums([1, 3, 5]));
        for mut consumer in older {
            assert_eq!(rest(&mut consumer).await, datums(0..6));
        }
        for mut consumer in younger {
            assert_eq!(rest(&mut consumer).await, datums([5]));
        }
        assert_eq!(producer.buffered_bytes(), 0);
    });
}

#[test]
fn short_turns_with_one_token_arrive_in_order() {
    scenario(async |fleet| {
        let consumers = [0, 1, LATE].map(|at| Line::consumer(&fleet.nodes[at]));
        for first in (0..24).step_by(2) {
            drop(turn(fleet, 0, 1, first..first + 2).await);
            fleet
                .world
                .sleep(
                    fleet
                        .world
                        .random_duration(Duration::from_millis(first * 50)),
                )
                .await;
        }
        for mut consumer in consumers {
            assert_eq!(rest(&mut consumer).await, datums(0..24));
        }
    });
}

#[test]
fn turn_before_greater_token_on_same_node_is_counted() {
    scenario(async |fleet| {
        let mut late = Line::consumer(&fleet.nodes[LATE]);
        let _turns = (turn(fleet, 0, 1, 0..3).await, turn(fleet, 0, 2, 3..4).await);
        assert_eq!(
            rest(&mut late).await,
            [lagged(fleet, 3), Event::Datum(line(3))]
        );
    });
}

#[test]
fn consumer_and_worker_behind_ring_learn_size_of_gap() {
    scenario(async |fleet| {
        let mut late = Line::consumer(&fleet.nodes[LATE]);
        let mut worker = Line::consumer_builder(&fleet.nodes[LATE])
            .share("late")
            .build();
        let _producer = turn(fleet, 0, 1, 0..200).await;
        assert!(matches!(worker.next_event().await, Some(Event::Joined(_))));
        assert!(matches!(
            worker.next_event().await,
            Some(Event::Lagged { missed: 136.., .. })
        ));
        let events = rest(&mut late).await;
        let missed = 201 - events.len() as u64;
        assert_eq!(events[0], lagged(fleet, missed));
        assert_eq!(events[1..], datums(missed..200));
    });
}

#[test]
fn paused_consumer_gets_kept_datums_or_their_number() {
    for is_dropped in [false, true] {
        for seconds in [3, 60] {
            scenario(async |fleet| {
                let mut late = Line::consumer(&fleet.nodes[LATE]);
                fleet.hosts[LATE].pause();
                let _producer = Some(turn(fleet, 0, 1, 0..3).await).filter(|_| !is_dropped);
                fleet.world.sleep(Duration::from_secs(seconds)).await;
                fleet.hosts[LATE].resume();
                let expected = if seconds == 3 {
                    datums(0..3)
                } else {
                    vec![lagged(fleet, 3)]
                };
                assert_eq!(rest(&mut late).await, expected);
            });
        }
    }
}

#[test]
fn killed_turn_is_reported_once_whether_seen_or_not() {
    for stage in ["unseen", "announced", "connected"] {
        scenario(async |fleet| {
            let (mut late, killed) = (Line::consumer(&fleet.nodes[LATE]), fleet.hosts[0].peer());
            let shows_turn = |at: usize| {
                let entry = fleet.nodes[at].discovery().catalog().get(&killed);
                entry.is_some_and(|it| it.fence(late.topic()).is_some())
            };
            if stage == "unseen" {
                cut_off(fleet);
            }
            let _old = turn(fleet, 0, 1, 0..0).await;
            match stage {
                "unseen" => until(fleet, || shows_turn(1)).await,
                "announced" => until(fleet, || shows_turn(LATE)).await,
                _ => until(fleet, || late.is_online()).await,
            }
            fleet.hosts[0].crash().await;
            until(fleet, || !shows_turn(1)).await;
            fleet.world.heal_all();
            let _new = turn(fleet, 1, 2, 3..4).await;
            let expected = [Event::Restarted(killed), Event::Datum(line(3))];
            assert_eq!(rest(&mut late).await, expected, "{stage}");
        });
    }
}

#[test]
fn clean_hand_overs_report_no_gap() {
    scenario(async |fleet| {
        let mut late = Line::consumer(&fleet.nodes[LATE]);
        for number in 0..6 {
            let _producer = turn(fleet, number as usize % 2, number + 1, number..number + 1).await;
            loop {
                match late.next_event().await.unwrap() {
                    Event::Joined(_) | Event::Left(_) => {}
                    event => break assert_eq!(event, Event::Datum(line(number))),
                }
            }
        }
        assert_eq!(rest(&mut late).await, []);
        let restarted = fleet.restart(LATE).await;
        assert_eq!(rest(&mut Line::consumer(&restarted)).await, []);
    });
}

#[test]
fn late_share_gets_each_job_once() {
    for is_dropped in [false, true] {
        scenario(async |fleet| {
            let worker = || {
                Line::consumer_builder(&fleet.nodes[LATE])
                    .share("late")
                    .build()
            };
            let workers = [worker(), worker()];
            let _producer = Some(turn(fleet, 0, 1, 0..10).await).filter(|_| !is_dropped);
            let work = workers.map(async |mut worker| {
                let mut done = Vec::new();
                while let Ok(event) = tokio::time::timeout(QUIET, worker.next_event()).await {
                    match event.unwrap() {
                        Event::Datum(job) => done.push(job.ack().number),
                        event => assert!(matches!(event, Event::Joined(_) | Event::Left(_))),
                    }
                }
                done
            });
            let mut done = futures::future::join_all(work).await.concat();
            done.sort_unstable();
            assert_eq!(done, Vec::from_iter(0..10));
        });
    }
}

#[test]
fn dead_and_refused_consumers_delay_nothing() {
    scenario(async |fleet| {
        fleet.nodes[1].discovery().add_tags(["banned"]).unwrap();
        let [banned, _dead] = [1, LATE].map(|at| Line::consumer(&fleet.nodes[at]));
        let _other_type = fleet.nodes[0]
            .streams()
            .topic::<String>(banned.topic())
            .consume();
        let catalog = || fleet.nodes[0].discovery().catalog();
        until(fleet, || {
            catalog().iter().all(|it| it.topics().count() == 1)
        })
        .await;
        fleet.hosts[LATE].crash().await;
        turn(fleet, 0, 1, 0..1000).await;
    });
}

#[test]
fn each_datum_arrives_or_is_counted_under_random_faults() {
    simulate(6, 3, async |fleet| {
        let (world, mut late) = (fleet.world, Line::consumer(&fleet.nodes[LATE]));
        let (mut at, mut token, mut sent) = (0, 1, 0);
        let lead = async {
            for _ in 0..30 {
                let latency = world.random_duration(Duration::from_millis(200));
                match world.random(0..8) {
                    0 => cut_off(&fleet),
                    1 | 2 => world.heal_all(),
                    3 => world.set_conditions(Conditions {
                        latency,
                        ..Conditions::lan()
                    }),
                    4 | 5 => (at, token) = (world.random(0..2) as usize, token + 1),
                    _ => {}
                }
                let _local = Line::consumer(&fleet.nodes[at]);
                let producer = Line::producer_builder(&fleet.nodes[at])
                    .fence(token)
                    .build();
                for _ in 0..world.random(0..5).pow(3) * 2 {
                    producer.send(line(sent)).await.unwrap();
                    sent += 1;
                    world.sleep(latency / 8).await;
                }
            }
            world.heal_all();
        };
        let ((), mut events) = futures::join!(lead, rest(&mut late));
        events.extend(rest(&mut late).await);
        let (mut last, mut counted) = (None, 0);
        for event in events {
            counted += match event {
                Event::Datum(line) => {
                    assert!(last.replace(line.number) < Some(line.number));
                    1
                }
                Event::Lagged { missed, .. } => missed,
                Event::Fenced { dropped, .. } => dropped,
                _ => 0,
            };
        }
        assert_eq!(counted, sent);
    });
}
