//! Members and clients that follow the events of a group.

use mosaik::{
    groups::{Followed, Follower, Version},
    *,
};

use crate::fleet::simulate;

#[mosaik::group(founders = 3, event = (u64, String))]
#[derive(Debug, Default)]
struct Sequencer(u64);

#[mosaik::group]
impl Sequencer {
    #[command]
    fn submit(&mut self, ctx: &Ctx, padding: usize, fails: bool) {
        self.0 += 1;
        ctx.emit((self.0, " ".repeat(padding)));
        assert!(!fails, "the command fails on purpose");
    }
}

#[mosaik::group(event = u64)]
#[derive(Debug, Default)]
struct Fans(u64);

#[mosaik::group]
impl Fans {
    #[command]
    fn follow(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }
}

async fn expect(follower: &mut Follower<(u64, String)>, number: u64) -> Version {
    let Followed::Events { version, events } = follower.recv().await.unwrap() else {
        panic!("a reset before event {number}")
    };
    assert_eq!(events, [(number, String::new())]);
    version
}

#[test]
fn events_come_once_in_order_across_panic_and_crash() {
    for victim in 0..3 {
        simulate(1, 4, async |fleet| {
            let members = [0, 1, 2].map(|at| Sequencer::join(&fleet.nodes[at]));
            let (member, client) = (
                &members[(victim + 1) % 3],
                Sequencer::connect(&fleet.nodes[3]),
            );
            member.when().online().voters(3).await;
            let (mut local, mut remote) =
                (member.follow(Version::ZERO), client.follow(Version::ZERO));
            let mut versions = Vec::new();
            for number in 1..=9 {
                match number {
                    3 => assert!(member.submit(0, true).await.is_err()),
                    6 => fleet.hosts[victim].crash().await,
                    _ => {}
                }
                let (version, sent) = futures::join!(expect(&mut remote, number), async {
                    member.submit(0, false).await
                });
                sent.unwrap();
                assert_eq!(expect(&mut local, number).await, version);
                versions.push(version);
            }
            expect(&mut client.follow(versions[3]), 5).await;
        });
    }
}

#[test]
fn events_that_are_not_kept_are_reset() {
    simulate(1, 3, async |fleet| {
        let [member, _second, _third] = [0, 1, 2].map(|at| Sequencer::join(&fleet.nodes[at]));
        member.when().online().await;
        member.submit(9 << 20, false).await.unwrap();
        let mut follower = member.follow(Version::ZERO);
        assert!(matches!(follower.recv().await, Ok(Followed::Reset(_))));
        member.submit(0, false).await.unwrap();
        expect(&mut follower, 2).await;
    });
}

#[test]
fn command_named_follow_keeps_its_name() {
    simulate(1, 1, async |fleet| {
        assert_eq!(Fans::join(&fleet.nodes[0]).follow().await.unwrap(), 1);
    });
}
