//! `mosaik schema`, `mosaik schema diff` and `mosaik group upgrade` in one deployment.

use mosaik::{
    Network, ProgramSchemas,
    collections::{Map, Value},
};
use mosaik_tests::{loopback, secret_file, within};
use serde::{Deserialize, Serialize};

use crate::{
    site::Start as _,
    terminal::{Mosaik, World, run, simulate},
};

#[derive(Clone, Default, Serialize, Deserialize)]
struct Old {
    size: u32,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct New {
    size: u32,
    memo: Option<String>,
}

/// Starts a version of the program. Also returns the path of its schemas.
async fn start<T: Value + Default>(world: &World, version: &str) -> (Network, String) {
    let dir = world.runtime.path();
    let network = loopback(&world.network)
        .data_dir(dir.join("data"))
        .start()
        .await;
    let book = Map::<u8, T>::builder(&network, "book")
        .key("sesame")
        .writer();
    within(book.insert(1, T::default())).await.unwrap();
    let schemas = ProgramSchemas::of(&network)
        .with_topic::<T>("orders")
        .unwrap();
    std::fs::write(dir.join(version), schemas.encode()).unwrap();
    (network, dir.join(version).display().to_string())
}

#[test]
fn operator_checks_holds_and_orders_switch() {
    simulate(async {
        let world = World::new("schemas");
        let (network, old) = start::<Old>(&world, "old").await;
        network.shutdown().await;
        let (network, new) = start::<New>(&world, "new").await;
        let _producer = network.streams().topic::<New>("orders").produce();
        let check = async |args: &[&str], expected, words: &str| {
            let (lines, code, notes) = run(match args[1] {
                "diff" => Mosaik::start(args),
                _ => world.start(args),
            })
            .await;
            let text = format!("{lines:#?} {notes:#?}");
            assert!(
                code == expected && text.contains(words),
                "{args:?} gave {code}: {text}"
            );
        };
        check(
            &["schema", "diff", &old, &new],
            0,
            "`book` fits: translated",
        )
        .await;
        check(&["schema", "diff", &new, &old], 1, "lacks `New.memo`").await;
        check(
            &["schema", "diff", &old, "Cargo.toml"],
            1,
            "cannot read Cargo.toml",
        )
        .await;
        let empty = format!("{new}.empty");
        std::fs::write(&empty, ProgramSchemas::default().encode()).unwrap();
        check(&["schema", "diff", &old, &empty], 1, "the name vanishes").await;
        let confirmed = ["schema", "diff", &old, &empty, "--dropping", "book"];
        check(&confirmed, 0, "`mosaik delete book`").await;
        let save = |name: &str, schemas: ProgramSchemas| {
            let path = format!("{new}.{name}");
            std::fs::write(&path, schemas.encode()).unwrap();
            path
        };
        let none = ProgramSchemas::default;
        let any = save("any", none().with_topic::<u8>("sizes").unwrap());
        let some = save(
            "some",
            none().with_topic::<std::num::NonZeroU8>("sizes").unwrap(),
        );
        check(&["schema", "diff", &any, &some], 1, "no longer accepts").await;
        check(
            &["schema", "diff", &any, &some, "--accepting", "u8"],
            0,
            "fits",
        )
        .await;
        let ticket = network.local().ticket().to_string();
        let upgrade = format!(
            "group upgrade book --group-key-file {}",
            secret_file("sesame")
        );
        let hold = format!("{upgrade} --hold");
        for (args, code, words) in [
            ("schema orders", 0, "memo"),
            ("schema book", 0, "struct Old"),
            ("schema nothing", 1, "no live peer"),
            ("group upgrade book", 1, "keys differ"),
            (hold.as_str(), 0, "holds the next switch"),
            ("group show book", 0, "is held back"),
            (upgrade.as_str(), 0, "writes schema 1"),
            ("schema book", 0, "memo"),
        ] {
            let args: Vec<_> = args.split(' ').chain(["--bootstrap", &ticket]).collect();
            check(&args, code, words).await;
        }
    });
}

#[test]
fn renamed_optional_field_does_not_fit() {
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Renamed {
        size: u32,
        note: Option<String>,
    }

    let none = ProgramSchemas::default;
    let deployed = none().with_topic::<New>("orders").unwrap();
    let next = none().with_topic::<Renamed>("orders").unwrap();
    let diff = deployed.diff(&next);
    let text = diff.to_string();
    assert!(!diff.fits(), "{text}");
    assert!(text.contains("memo") && text.contains("note"), "{text}");
    assert!(!diff.accepting("New").fits());
}

#[test]
fn renamed_optional_field_in_json_does_not_fit() {
    #[derive(Clone, Serialize, Deserialize)]
    struct Priced {
        price: rust_decimal::Decimal,
        memo: Option<String>,
    }

    #[derive(Clone, Serialize, Deserialize)]
    struct Renamed {
        price: rust_decimal::Decimal,
        note: Option<String>,
    }

    #[derive(Clone, Serialize, Deserialize)]
    struct Aliased {
        price: rust_decimal::Decimal,
        #[serde(alias = "memo")]
        note: Option<String>,
    }

    let none = ProgramSchemas::default;
    let deployed = none().with_topic::<Priced>("orders").unwrap();
    let next = none().with_topic::<Renamed>("orders").unwrap();
    let diff = deployed.diff(&next);
    assert!(
        diff.to_string().contains(".memo` is written, but"),
        "{diff}"
    );
    assert!(!diff.accepting("Renamed").fits());

    // Old consumers don't know the alias.
    let diff = deployed.diff(&none().with_topic::<Aliased>("orders").unwrap());
    assert!(!diff.fits(), "{diff}");
}
