//! Groups in which single links break.

use mosaik::groups::Preference;

use super::*;

#[test]
#[ignore = "long"]
fn observer_leaves_a_source_that_is_not_online() {
    with_handles(3, 3, async |site| {
        let follows = |at: &usize| {
            let explained = site.observer.explain().to_string();
            explained.contains(&format!("follows {}", site.name(*at)))
        };
        let source = (0..3).find(follows).unwrap();
        let [leader, third] = [1, 2].map(|n| (source + n) % 3);
        site.lead(leader).await;
        site.until("all online", || !site.online().contains(&false))
            .await;
        let source = (0..3)
            .find(follows)
            .filter(|it| *it != leader)
            .unwrap_or(third);
        let others = (0..3).filter(|it| *it != source);
        site.cut(&others.map(|it| (source, it)).collect::<Vec<_>>());
        let sum = within(site.voters[leader].execute(7)).await.unwrap();
        let is_current =
            || site.observer.local(Counter::value) == Some(sum) && site.observer.is_online();
        site.until_within(Duration::from_secs(2), "moved", is_current)
            .await;
    });
}

#[test]
#[ignore = "long"]
fn unlinked_observer_is_offline_after_a_call() {
    with_handles(2, 3, async |site| {
        site.cut(&[(3, 0)]);
        tokio::select! {
            result = site.observer.query(()) => panic!("{result:?}"),
            _ = site.until_within(OFFLINE_WITHIN, "offline", || !site.observer.is_online()) => {}
        }
    });
}

#[test]
#[ignore = "long"]
fn client_leaves_deposed_leader_as_fast_as_a_member() {
    with_handles(4, 3, async |site| {
        site.check_for(1, "led", || site.voters[0].is_leader())
            .await;
        within(site.client.execute(1)).await.unwrap();
        site.cut(&[(0, 1), (0, 2)]);
        let began = site.world.elapsed();
        let timed = |result: Result<u64, _>| result.map(|_| site.world.elapsed() - began).unwrap();
        let (member, client) =
            tokio::join!(async { timed(site.voters[1].execute(1).await) }, async {
                timed(site.client.execute(1).await)
            },);
        assert!(
            client < member + Duration::from_millis(150),
            "{client:?}, {member:?}"
        );
    });
}

#[test]
#[ignore = "heavy"]
fn lead_moves_once_to_the_voter_that_reaches_all() {
    let single = (3, vec![(0, 1)], 2);
    let bridge = (5, vec![(0, 3), (0, 4), (1, 3), (1, 4)], 2);
    for (voters, links, hub) in [single, bridge] {
        with_handles(1, voters, async |site| {
            site.cut(&links);
            let is_served = || site.voters[hub].is_leader() && !site.online().contains(&false);
            site.until_within(Duration::from_secs(8), "moved", is_served)
                .await;
            let term = site.voters[hub].leader_term();
            site.check_for(35, "kept", || {
                is_served() && site.voters[hub].leader_term() == term
            })
            .await;
            for voter in &site.voters {
                within(voter.execute(1)).await.unwrap();
            }
        });
    }
}

#[test]
#[ignore = "long"]
fn preferred_voter_leads_again_only_when_its_link_is_back() {
    with_handles(1, 3, async |site| {
        let open = |(at, node): (usize, &Network)| {
            let builder = node.groups().builder::<Counter>("preferred").founders(3);
            let preference = if at == 0 {
                Preference::Prefer
            } else {
                Preference::Neutral
            };
            builder.preference(preference).join()
        };
        let groups: Vec<_> = site.nodes[..3].iter().enumerate().map(open).collect();
        site.until("preferred", || groups[0].is_leader()).await;
        site.cut(&[(0, 1)]);
        site.until("moved", || groups[2].is_leader()).await;
        site.check_for(30, "kept", || groups[2].is_leader()).await;
        site.world.heal_all();
        site.until("preferred", || groups[0].is_leader()).await;
    });
}

#[test]
#[ignore = "long"]
fn crash_of_a_follower_moves_no_lead() {
    with_handles(3, 3, async |site| {
        site.hosts[1].crash().await;
        site.check_for(12, "led", || site.voters[0].is_leader())
            .await;
        assert!(!site.voters[0].explain().to_string().contains("links"));
    });
}

#[test]
#[ignore = "long"]
fn ring_keeps_its_leader_and_names_the_missing_links() {
    with_handles(1, 5, async |site| {
        site.cut(&[(0, 2), (0, 3), (1, 3), (1, 4), (2, 4)]);
        site.check_for(20, "led", || {
            site.voters[0].is_online() && site.voters[0].is_leader()
        })
        .await;
        assert_eq!(site.online()[..5], [true, true, false, false, true]);
        let (a, b) = (site.name(0), site.name(2));
        let link = format!("{} to {}", a.as_str().min(&b), a.as_str().max(&b));
        for at in [0, 2] {
            site.until_explained(at, &link).await;
        }
    });
}

#[test]
#[ignore = "long"]
fn hub_with_old_log_says_why_it_cannot_lead() {
    with_handles(1, 5, async |site| {
        site.cut(&[(1, 0), (1, 2), (1, 3), (1, 4)]);
        within(site.voters[0].execute(1)).await.unwrap();
        site.until("stored", || {
            site.voters[2..]
                .iter()
                .all(|it| it.local(Counter::value) == Some(1))
        })
        .await;
        site.world.heal_all();
        site.cut(&[(0, 1), (0, 2), (0, 3), (0, 4), (2, 3), (2, 4), (3, 4)]);
        site.until_explained(1, "its log is behind").await;
        site.until_explained(1, "missing links").await;
    });
}

#[test]
#[ignore = "long"]
fn sick_voter_is_no_broken_link() {
    with_handles(1, 5, async |mut site| {
        site.hosts[4]
            .disk()
            .fail_writes(Some(std::io::ErrorKind::StorageFull));
        within(site.voters[0].execute(1)).await.unwrap();
        site.restart(1).await;
        site.until_explained(1, "disk full").await;
        site.lead(1).await;
        site.check_for(8, "led", || site.voters[1].is_leader())
            .await;
        assert!(!site.explain().contains("links"), "{}", site.explain());
    });
}

#[test]
#[ignore = "long"]
fn star_is_online_on_all_voters() {
    with_handles(1, 5, async |site| {
        site.cut(&[(1, 2), (1, 3), (1, 4), (2, 3), (2, 4), (3, 4)]);
        site.check_for(10, "online", || !site.online().contains(&false))
            .await;
        assert!(!site.explain().contains("recovery"), "{}", site.explain());
    });
}

#[test]
#[ignore = "long"]
fn voter_that_returns_moves_no_lead() {
    with_handles(2, 3, async |site| {
        site.cut(&[(1, 0), (1, 2)]);
        site.check_for(10, "led", || site.voters[0].is_leader())
            .await;
        site.world.heal(&site.hosts[1], &site.hosts[2]);
        site.check_for(3, "led", || site.voters[0].is_leader())
            .await;
        site.world.heal_all();
        site.check_for(10, "led", || site.voters[0].is_leader())
            .await;
    });
}
