//! Workers, links and operators of queues, when a credential is missing.

use std::time::Duration;

use mosaik::{
    Ctx,
    outbox::{Inbox, Outbox},
    topics::operator::Operator,
};
use mosaik_tests::within;
use tokio::time::timeout;

use super::site::*;

#[mosaik::group(name = "open kiosk")]
#[derive(Default)]
struct Kiosk {
    #[outbox(to = Safe::take)]
    takings: Outbox<u64>,
}

#[mosaik::group]
impl Kiosk {
    #[command]
    fn sell(&mut self, ctx: &Ctx, id: u64) {
        self.takings.send(ctx, id);
    }
}

#[mosaik::group(name = "guarded safe", member_ticket = Class("member"))]
#[derive(Default)]
struct Safe {
    #[inbox]
    inbox: Inbox,
    last: u64,
}

#[mosaik::group]
impl Safe {
    #[command(inbox)]
    fn take(&mut self, id: u64) {
        self.last = id;
    }
}

#[test]
fn worker_takes_no_job_from_feeder_without_ticket() {
    SIMULATION.run(async |world| {
        let host = node(world, "user member disk storage").await;
        let client = node(world, "user").await;
        let producer = Sale::producer(&host);
        let mut worker = Sale::consumer_builder(&client).share("all").build();
        within(worker.when().online()).await;
        host.discovery().remove_tickets("member");
        WAIT.until(|| !worker.is_online()).await;
        producer.send(Sale(1)).await.unwrap();
        assert!(
            timeout(Duration::from_secs(5), worker.recv())
                .await
                .is_err()
        );
        host.discovery().add_ticket(ticket("member")).unwrap();
        assert_eq!(within(worker.recv()).await.unwrap().ack().0, 1);
    });
}

#[test]
fn worker_without_ticket_loses_its_jobs() {
    SIMULATION.run(async |world| {
        let host = node(world, "user member disk storage").await;
        let client = node(world, "user").await;
        let producer = Sale::producer(&host);
        let mut former = Sale::consumer_builder(&client).share("all").build();
        producer.send(Sale(1)).await.unwrap();
        let _held = within(former.recv()).await.unwrap();
        client.discovery().remove_tickets("user");
        WAIT.until(|| !former.is_online()).await;
        producer.send(Sale(2)).await.unwrap();
        let next = timeout(Duration::from_secs(10), former.recv()).await;
        assert!(!matches!(next, Ok(Ok(_))));
        let mut worker = Sale::consumer_builder(&host).share("all").build();
        assert_eq!(within(worker.recv()).await.unwrap().ack().0, 1);
    });
}

#[test]
fn only_an_operator_buries_jobs() {
    SIMULATION.run(async |world| {
        let host = node(world, "user member disk storage operator").await;
        let worker = Sale::consumer_builder(&host).share("all").build();
        within(worker.when().online()).await;
        let bury = async |words| {
            let node = node(world, words).await;
            let operator = Operator::new(node.groups()).keys(|_| Some(KEY.into()));
            operator.bury("guarded sales", "all", None).await
        };
        check_refused(bury("user").await, "secret");
        check_refused(bury("user impostor").await, "secret");
        assert_eq!(bury("user operator").await.unwrap(), 0);
    });
}

#[test]
#[ignore = "long"]
fn link_resumes_soon_after_the_receivers_ticket() {
    SIMULATION.run(async |world| {
        let (sender, receiver) = (node(world, "").await, node(world, "member").await);
        let (kiosk, safe) = (Kiosk::join(&sender), Safe::join(&receiver));
        let last = async || safe.read(|it| it.last).await.unwrap();
        within(safe.when().online()).await;
        // The ticket arrives at different points of the link's longest back-off.
        for seconds in (100..116).step_by(2) {
            receiver.discovery().remove_tickets("member");
            let entry = || sender.discovery().catalog().get(&receiver.local().id());
            WAIT.until(|| entry().is_some_and(|it| it.tickets().is_empty()))
                .await;
            kiosk.sell(seconds).await.unwrap();
            world.sleep(Duration::from_secs(seconds)).await;
            assert_ne!(last().await, seconds);
            receiver.discovery().add_ticket(ticket("member")).unwrap();
            world.sleep(Duration::from_millis(500)).await;
            assert_eq!(last().await, seconds);
        }
    });
}
