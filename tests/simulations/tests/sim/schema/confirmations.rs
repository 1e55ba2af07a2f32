//! The objections of `ProgramSchemas::diff` that a user can confirm or mend.

use mosaik::{Network, ProgramSchemas, SchemaDiff, collections::Map};
use mosaik_tests::simulate;
use serde::{Deserialize, Serialize};

mod old {
    #[derive(serde::Serialize, serde::Deserialize)]
    pub(super) enum Side {
        Buy,
    }

    #[mosaik::group(name = "unreduced book")]
    #[derive(Default)]
    pub(super) struct Book(u64);

    #[mosaik::group]
    impl Book {
        #[command]
        fn add(&mut self) {
            self.0 += 1;
        }

        #[command]
        fn clear(&mut self) {
            self.0 = 0;
        }
    }
}

#[derive(Serialize, Deserialize)]
enum Side {
    Buy,
    Short,
    Cover,
}

#[mosaik::group(name = "reduced book")]
#[derive(Default)]
struct Book(u64);

#[mosaik::group]
impl Book {
    #[command]
    fn add(&mut self) {
        self.0 += 1;
    }
}

fn diff(deployed: &Network, next: &Network) -> SchemaDiff {
    ProgramSchemas::of(deployed).diff(&ProgramSchemas::of(next))
}

#[track_caller]
fn check(diff: &SchemaDiff, fits: bool, words: &str) {
    assert_eq!(diff.fits(), fits, "{diff}");
    assert!(diff.to_string().contains(words), "{diff}");
}

#[mosaik::service(name = "confirmed desk")]
trait OldDesk {
    #[call]
    async fn place(&self, side: old::Side);
}

#[mosaik::service(name = "confirmed desk")]
trait NewDesk {
    #[call]
    async fn place(&self, side: Side);
}

#[test]
fn each_new_variant_of_a_request_needs_confirmation() {
    let old = ProgramSchemas::default()
        .with_service::<OldDeskClient>()
        .unwrap();
    let new = ProgramSchemas::default()
        .with_service::<NewDeskClient>()
        .unwrap();
    let grown = old.diff(&new).accepting("Side::Short");
    check(&grown, false, r#"--accepting "Side::Cover""#);
    check(
        &grown.accepting("Side::Cover"),
        true,
        "deploy all servers before",
    );
    let shrunk = new
        .diff(&old)
        .accepting("Side::Short")
        .accepting("Side::Cover");
    check(&shrunk, false, "new servers cannot read old requests");
}

#[test]
fn removed_command_needs_confirmation() {
    simulate(1, 2, async |fleet| {
        let _old = old::Book::group_builder(&fleet.nodes[0])
            .named("book")
            .join();
        let _new = Book::group_builder(&fleet.nodes[1]).named("book").join();
        let diff = diff(&fleet.nodes[0], &fleet.nodes[1]).dropping("book");
        check(&diff, false, r#"--dropping "book.clear""#);
        check(&diff.dropping("book.clear"), true, "has never been sent");
    });
}

#[test]
fn renamed_field_in_store_is_advised_an_alias_that_fits() {
    #[derive(Clone, Serialize, Deserialize)]
    struct Order {
        size: u8,
    }
    #[derive(Clone, Serialize, Deserialize)]
    struct Renamed {
        amount: u8,
    }
    #[derive(Clone, Serialize, Deserialize)]
    struct Aliased {
        #[serde(alias = "size")]
        amount: u8,
    }
    simulate(1, 3, async |fleet| {
        let nodes = &fleet.nodes;
        let _old = Map::<u8, Order>::builder(&nodes[0], "orders").writer();
        let _renamed = Map::<u8, Renamed>::builder(&nodes[1], "orders").writer();
        let _aliased = Map::<u8, Aliased>::builder(&nodes[2], "orders").writer();
        check(&diff(&nodes[0], &nodes[1]), false, "#[serde(alias");
        check(&diff(&nodes[0], &nodes[2]), true, "orders");
    });
}
