//! Changes of a group's types that leave the state's digest as it is.

use mosaik_tests::simulate;

macro_rules! program {
    ($name:ident, $label:literal, { $($variants:tt)* } $($commands:tt)*) => {
        mod $name {
            #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
            pub(super) enum Side { $($variants)* }

            #[mosaik::group(name = $label, founders = 2)]
            #[derive(Debug, Default)]
            pub(super) struct Desk(Vec<Side>);

            #[mosaik::group]
            impl Desk {
                #[command]
                pub(super) fn place(&mut self, side: Side) {
                    self.0.push(side);
                }

                #[query]
                pub(super) fn buys(&self) -> usize {
                    self.0.iter().filter(|side| **side == Side::Buy).count()
                }

                $($commands)*
            }

            pub(super) fn join(node: &mosaik::Network) -> DeskGroup {
                Desk::group_builder(node).named("first desk").join().into()
            }
        }
    };
}

program!(first, "first desk", { #[serde(alias = "Bid")] Buy, Sell });
program!(reordered, "reordered desk", { Sell, #[serde(alias = "Bid")] Buy });
program!(canary, "canary desk", { #[serde(alias = "Bid")] Buy, Sell }
    #[command] pub(super) fn cancel(&mut self, _id: String) { self.0.clear(); });
program!(mended, "mended desk", { #[serde(alias = "Bid")] Buy, Sell }
    #[command] pub(super) fn cancel(&mut self, _id: u64) { self.0.clear(); });

#[test]
#[ignore = "heavy"]
fn reordered_type_with_alias_is_read_by_name() {
    simulate(10, 4, async |fleet| {
        let members = [0, 1].map(|at| reordered::join(&fleet.nodes[at]));
        members[0].when().online().await;
        members[0].place(reordered::Side::Buy).await.unwrap();
        let member = first::join(&fleet.nodes[2]);
        member.when().online().await;
        member.place(first::Side::Buy).await.unwrap();
        first::Desk::connect(&fleet.nodes[3])
            .place(first::Side::Buy)
            .await
            .unwrap();
        assert_eq!(member.buys().await.unwrap(), 3);
        assert_eq!(members[1].buys().await.unwrap(), 3);
    });
}

#[test]
#[ignore = "long"]
fn unused_command_returns_with_other_types_after_rollback() {
    simulate(3, 2, async |fleet| {
        let (stays, canary) = (first::join(&fleet.nodes[0]), canary::join(&fleet.nodes[1]));
        canary.when().online().await;
        canary.place(canary::Side::Buy).await.unwrap();
        assert!(canary.cancel("1".into()).await.is_err());
        let node = fleet.restart(1).await;
        let rolled_back = first::join(&node);
        rolled_back.when().online().await;
        stays.place(first::Side::Buy).await.unwrap();
        node.shutdown().await;
        let nodes = [fleet.restart(0).await, fleet.restart(1).await];
        let members = nodes.each_ref().map(mended::join);
        members[1].when().online().await;
        assert_eq!(members[1].buys().await.unwrap(), 2);
        members[1].cancel(1).await.unwrap();
    });
}
