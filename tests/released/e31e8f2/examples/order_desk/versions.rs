//! Two versions of the desk. In a real system they are two builds of one source file.

/// Declares the group, the store and the work of one version, around its `Order`.
macro_rules! desk {
    ($group:literal) => {
        use anyhow::ensure;
        use mosaik::{Network, collections::Map};

        #[mosaik::group(name = $group, founders = 3)]
        #[derive(Debug, Default)]
        struct Desk {
            last: Option<Order>,
            count: u64,
        }

        #[mosaik::group]
        impl Desk {
            #[command]
            fn place(&mut self, order: Order) -> Order {
                self.count += 1;
                self.last.insert(order).clone()
            }

            #[query]
            fn count(&self) -> u64 {
                self.count
            }
        }

        /// Passes orders through the topic, the group and the store, until `next_memo` ends.
        /// Returns the number of orders from this process and from all processes.
        pub(crate) async fn work(
            network: &Network,
            mut next_memo: impl FnMut(u64) -> Option<Option<String>>,
        ) -> anyhow::Result<(u64, u64)> {
            let desk = DeskGroup::from(Desk::group_builder(network).named("desk").join());
            let book = Map::<u64, Order>::builder(network, "book")
                .founders(3)
                .writer();
            let topic = network.streams().topic::<Order>("orders");
            let (producer, mut consumer) = (topic.produce(), topic.consume());
            desk.when().online().await;
            book.when().online().await;
            let mut placed = 0;
            while let Some(memo) = next_memo(placed) {
                let order = Order::new(u64::from(std::process::id()), memo);
                ensure!(desk.place(order.clone()).await? == order);
                book.insert(order.trader, order.clone()).await?;
                ensure!(book.get(&order.trader).as_ref() == Some(&order));
                producer.send(order).await?;
                while let Ok(seen) = consumer.try_recv() {
                    ensure!(seen.size == 100, "misread {seen:?}");
                }
                placed += 1;
            }
            Ok((placed, desk.count().await?))
        }
    };
}

pub(crate) mod old {
    #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    struct Order {
        trader: u64,
        size: u32,
    }

    impl Order {
        fn new(trader: u64, _: Option<String>) -> Self {
            Self { trader, size: 100 }
        }
    }

    desk!("old desk");
}

pub(crate) mod new {
    #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
    struct Order {
        trader: u64,
        memo: Option<String>,
        size: u32,
    }

    impl Order {
        fn new(trader: u64, memo: Option<String>) -> Self {
            Self {
                trader,
                memo,
                size: 100,
            }
        }
    }

    desk!("new desk");
}
