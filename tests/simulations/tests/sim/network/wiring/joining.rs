//! The options `join` and `observe`, and the end of `run`.

use futures::FutureExt as _;
use mosaik::{collections::Counter, groups::Lead, *};
use mosaik_tests::within;

use super::{WAIT, build, with_hosts};

#[mosaik::group(name = "till", join = tag("till", "shop"), observe = tag("audit"))]
#[derive(Default)]
struct Till(u64);

#[mosaik::group]
impl Till {
    #[command]
    fn add(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }
}

#[mosaik::replicated(name = "visits", join = tag("shop"), observe = tag("audit"))]
struct Visits(Counter);

/// A version with a command that stops the replicas of the older version.
mod newer {
    #[mosaik::group(name = "newer till")]
    #[derive(Default)]
    pub(super) struct Till(u64);

    #[mosaik::group]
    impl Till {
        #[command]
        pub(super) fn empty(&mut self) {
            self.0 = 0;
        }
    }
}

#[mosaik::group(name = "needy", join = tag("needy"), observe = tag("onlooker"))]
#[derive(Default)]
struct Needy;

struct Pool;

#[mosaik::group]
impl Needy {
    #[lead]
    async fn store(_lead: Lead<Self>, _pool: &Pool) {}
}

#[mosaik::replicated(name = "vault", join = tag("vault"), durable = required)]
struct Vault {
    coins: Counter,
}

fn roles(node: &Network) -> String {
    let groups = node.status().groups.into_iter();
    groups
        .map(|it| format!("{}: {:?}. ", it.name, it.role))
        .collect()
}

#[test]
#[ignore = "long"]
fn tags_select_the_members_that_later_calls_return() {
    with_hosts(1, 3, async |world, hosts| {
        let shop = build(world, &hosts[0], |it| it.tags(["shop", "audit"]))
            .await
            .unwrap();
        let audit = build(world, &hosts[1], |it| it.tags(["audit"]))
            .await
            .unwrap();
        let other = build(world, &hosts[2], |it| it.tags(["other"]))
            .await
            .unwrap();
        within(WAIT.until(|| shop.health().is_ready && audit.health().is_ready)).await;
        assert_eq!(roles(&shop), "till: Leader. visits: Leader. ");
        assert_eq!(roles(&audit), "till: Observer. visits: Observer. ");
        assert_eq!(roles(&other), "");
        assert!(Till::join(&shop).is_leader() && Visits::writer(&shop).is_leader());
        assert!(Visits::reader(&audit).is_online());
        assert_eq!(Till::observe(&audit).add().await.unwrap(), 1);
    });
}

#[test]
fn member_that_cannot_open_fails_build() {
    with_hosts(1, 1, async |world, hosts| {
        for (tag, words) in [
            ("needy", ["`needy`", "`store`", "Pool`", ".resource("]),
            ("vault", ["`vault`", "durable", "data", "dir"]),
        ] {
            let error = build(world, &hosts[0], |it| it.tags([tag]))
                .await
                .unwrap_err();
            assert!(
                words.iter().all(|it| error.to_string().contains(it)),
                "{error}"
            );
        }
        let given = build(world, &hosts[0], |it| it.tags(["needy"]).resource(Pool));
        given.await.unwrap().shutdown().await;
        let observer = build(world, &hosts[0], |it| it.tags(["onlooker"]));
        observer.await.unwrap().shutdown().await;
        let by_hand = build(world, &hosts[0], |it| it).await.unwrap();
        let why = within(Needy::join(&by_hand).when().closed()).await;
        assert!(why.contains("Pool`"), "{why}");
    });
}

#[test]
#[ignore = "long"]
fn run_outlasts_a_stopped_member_but_no_refusal() {
    with_hosts(1, 3, async |world, hosts| {
        let new = build(world, &hosts[0], |it| it).await.unwrap();
        let old = build(world, &hosts[1], |it| it.tags(["audit"]))
            .await
            .unwrap();
        let lenient = build(world, &hosts[2], |it| it.tags(["audit"]))
            .await
            .unwrap();
        lenient
            .readiness()
            .ignore_group(Needy::join(&lenient).name());
        let till = newer::TillGroup::from(newer::Till::group_builder(&new).named("till").join());
        let ignored = Till::observe(&lenient);
        within(ignored.when().online()).await;
        within(Till::observe(&old).when().online()).await;
        let (visits, mut running) = (Visits::reader(&old), Box::pin(old.run()));
        assert!((&mut running).now_or_never().is_none());

        let stopping = Till::observe(&old);
        till.empty().await.unwrap();
        within(stopping.when().closed()).await;
        let waited = tokio::time::timeout(super::SECOND * 30, &mut running).await;
        assert!(waited.is_err());
        let _refused = Needy::join(&old);
        let error = within(running).await.unwrap_err().to_string();
        assert!(error.contains("Pool`"), "{error}");
        assert!(visits.when().closed().now_or_never().is_some());

        within(ignored.when().closed()).await;
        Visits::reader(&lenient).leave().await;
        let (ran, ()) = tokio::join!(within(lenient.run()), lenient.shutdown());
        ran.unwrap();
    });
}
