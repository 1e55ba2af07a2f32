//! Nodes in the test's process, against which the command runs.

use mosaik::{Builder, Network};
use mosaik_tests::loopback;

use crate::terminal::{Mosaik, World};

/// The nodes of a private network.
pub(crate) struct Site {
    pub(crate) nodes: Vec<Network>,
    pub(crate) world: World,
}

impl Site {
    pub(crate) fn new(world: World) -> Self {
        Self {
            nodes: Vec::new(),
            world,
        }
    }

    /// Returns the options of the next node, which knows all earlier nodes.
    pub(crate) fn builder(&self) -> Builder {
        let peers = self.nodes.iter().map(|node| node.local().addr());
        loopback(&self.world.network).bootstrap(peers)
    }

    /// Returns the options of the next node, with the folder `data0`, `data1` and so on.
    pub(crate) fn durable(&self) -> Builder {
        let folder = format!("data{}", self.nodes.len());
        self.builder().data_dir(self.path(&folder))
    }

    pub(crate) async fn add_node(&mut self, builder: Builder) -> Network {
        let node = builder.build().await.expect("a node on loopback");
        self.nodes.push(node.clone());
        node
    }

    /// The path of a file in the test's temporary folder.
    pub(crate) fn path(&self, name: &str) -> String {
        self.world.runtime.path().join(name).display().to_string()
    }

    /// Starts the command, which bootstraps from the first node.
    pub(crate) fn command(&self, args: &[&str]) -> Mosaik {
        let ticket = self.nodes[0].local().ticket().to_string();
        self.world
            .start(&[args, &["--bootstrap", &ticket]].concat())
    }
}
