//! `founded_by`.

use mosaik_tests::Observed;

use super::{Writers, with_writers};

#[test]
#[ignore = "long"]
fn only_named_writers_found() {
    with_writers(0, 6, async |it: &mut Writers| {
        it.node = |node| node.founded_by(["pod-0", "pod-1", "pod-2"]);
        it.start(1..6).await;
        it.stay_offline(&[1, 5], 25).await;
        for at in [1, 5] {
            let health = it.network(at).health();
            assert!(
                !health.is_ready
                    && health.problems.iter().any(|it| it
                        .cause
                        .contains("2 of 3 founders are here, because `founded_by`")),
                "{health:?}"
            );
        }
        it.start([0]).await;
        it.online(5).await;
        it.count_on(0).await;
    });
}

#[test]
fn empty_list_founds_nothing_and_joins() {
    with_writers(0, 2, async |it: &mut Writers| {
        it.node = |node| node.founded_by([""; 0]);
        it.options = |group| group.founders(1);
        it.start([0]).await;
        it.stay_offline(&[0], 25).await;
        assert!(
            it.says(0, "`founded_by` does not name `pod-0`"),
            "{}",
            it.explain()
        );
        it.node = |node| node;
        it.start([1]).await;
        it.online(15).await;
        it.count_on(0).await;
    });
}

#[test]
fn unnamed_bootstrap_peers_delay_no_founding() {
    with_writers(0, 6, async |it: &mut Writers| {
        it.node = |node| node.founded_by(["pod-0", "pod-1", "pod-2"]);
        it.start(0..6).await;
        it.online(3).await;
    });
}
