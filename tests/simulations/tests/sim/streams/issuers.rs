//! The fencing tokens of one group say nothing about the producers of another group.

use std::{assert_matches, time::Duration};

use mosaik::{
    Network, Producer, Topic as _,
    collections::Lock,
    groups::{Lead, Leadable},
    streams::SendError,
};
use mosaik_tests::{simulate, within};
use tokio::sync::mpsc;

const SETTLE: Duration = Duration::from_secs(3);

#[mosaik::stream]
struct Fill(u64);

#[mosaik::group(name = "issuers.east")]
#[derive(Default)]
struct East(u64);

#[mosaik::group]
impl East {
    #[command]
    fn count(&mut self) {
        self.0 += 1;
    }
}

#[mosaik::group(name = "issuers.west")]
#[derive(Default)]
struct West(u64);

#[mosaik::group]
impl West {
    #[command]
    fn count(&mut self) {
        self.0 += 1;
    }
}

async fn lead_of<M: Leadable>(group: &mosaik::Group<M>) -> Lead<M> {
    let (sender, mut leads) = mpsc::channel(1);
    let task = group.lead(move |lead| {
        assert!(sender.try_send(lead).is_ok());
        std::future::pending()
    });
    task.detach();
    within(leads.recv()).await.unwrap()
}

/// The second group is younger, so its tokens are greater.
async fn leads(east: &Network, west: &Network) -> (Lead<East>, Lead<West>) {
    let east = lead_of(&East::join(east)).await;
    tokio::time::sleep(SETTLE).await;
    let west = lead_of(&West::join(west)).await;
    assert!(west.token() > east.token());
    (east, west)
}

async fn check_refused(producer: &Producer<Fill>) {
    let sent = producer.send(Fill(0)).await;
    assert_matches!(sent, Err(SendError::Refused(why)) if why.contains("another group or lock"));
}

#[test]
fn producer_of_second_group_is_refused() {
    for second in [0, 1] {
        simulate(1, 3, async |fleet| {
            let (east, west) = leads(&fleet.nodes[0], &fleet.nodes[second]).await;
            let mut fills = Fill::consumer(&fleet.nodes[2]);
            let first = east.producer();
            first.send(Fill(1)).await.unwrap();
            fleet.world.sleep(SETTLE).await;

            check_refused(&west.producer()).await;
            first.send(Fill(2)).await.unwrap();
            for number in 1..=2 {
                assert_eq!(within(fills.recv()).await.unwrap().0, number);
            }
        });
    }
}

#[mosaik::replicated(name = "issuers.doors")]
struct Doors {
    front: Lock,
    back: Lock,
}

#[test]
fn producer_of_second_lock_of_a_store_is_refused() {
    simulate(1, 2, async |fleet| {
        let doors = Doors::writer(&fleet.nodes[0]);
        let mut fills = Fill::consumer(&fleet.nodes[1]);
        let mut producers = Vec::new();
        for lock in [&doors.front, &doors.back] {
            let (sender, mut holds) = mpsc::channel(1);
            let task = lock.hold(move |hold| {
                assert!(sender.try_send(hold).is_ok());
                std::future::pending()
            });
            task.detach();
            producers.push(within(holds.recv()).await.unwrap().producer());
            fleet.world.sleep(SETTLE).await;
        }
        check_refused(&producers[1]).await;
        within(producers[0].send(Fill(1))).await.unwrap();
        assert_eq!(within(fills.recv()).await.unwrap().0, 1);
    });
}

#[test]
fn groups_that_begin_at_once_lose_no_message() {
    simulate(2, 3, async |fleet| {
        let (east, west) = leads(&fleet.nodes[0], &fleet.nodes[1]).await;
        let consumers = [0, 1, 2].map(|at| Fill::consumer(&fleet.nodes[at]));
        fleet.world.sleep(SETTLE).await;
        let older = east.producer();
        let younger = west.producer();
        tokio::try_join!(older.send(Fill(1)), younger.send(Fill(2))).unwrap();
        fleet.world.sleep(SETTLE).await;

        older.send(Fill(3)).await.unwrap();
        check_refused(&younger).await;
        for mut fills in consumers {
            let mut numbers = Vec::new();
            for _ in 1..=3 {
                numbers.push(within(fills.recv()).await.unwrap().0);
            }
            numbers.sort_unstable();
            assert_eq!(numbers, [1, 2, 3]);
        }
    });
}
