//! A durable topic stores the types that need a self-describing format, without an edit.

use mosaik_tests::{Fleet, Simulation};

use crate::shapes::*;

/// A durable topic cannot be generic.
macro_rules! survives_restart {
    ($($test:ident: $Shape:ident;)*) => {$(
        #[test]
        fn $test() {
            #[mosaik::stream(name = stringify!($test), retain = "1d", join = tag("storage"))]
            struct Stored($Shape);

            Simulation::DEFAULT.run(async |world| {
                let fleet = Fleet::new(world, 1, |host, hosts| {
                    host.builder("durable", hosts).tags(["storage"]).data_dir("/data")
                });
                let node = fleet.start(0).await;
                let producer = Stored::producer(&node);
                for value in $Shape::values(0) {
                    producer.send(Stored(value)).await.unwrap();
                }
                let node = fleet.restart(0).await;
                let mut consumer = Stored::consumer(&node);
                for value in $Shape::values(0) {
                    let (stored, _) = consumer.recv().await.unwrap();
                    assert_eq!(stored.0, value);
                }
            });
        }
    )*};
}

survives_restart! {
    value_survives_restart: Dynamic;
    flatten_survives_restart: Flatten;
    tag_survives_restart: Tag;
    untagged_survives_restart: NoTag;
    decimal_survives_restart: Price;
    envelope_survives_restart: Envelope;
    receipt_survives_restart: Receipt;
}
