//! The program of each node: a member of the sequencer in one of two releases, or a node that stores its blocks.

use std::path::PathBuf;

use anyhow::Result;
use mosaik::PeerAddr;
use mosaik_tests::loopback;
use serde::{Deserialize, Serialize};

pub(crate) const NETWORK: &str = "routine";
pub(crate) const GROUP: &str = "sequencer";
/// The size of one row of the state.
pub(crate) const ROW_BYTES: usize = 1000;

#[mosaik::stream(name = "blocks", retain = "1h", join = tag("trial: no node"), founders = 3)]
pub(crate) struct Block {
    pub(crate) height: u64,
}

/// Declares a release whose rows have these further fields.
macro_rules! release {
    ($module:ident, $name:literal, {$($field:ident),*}) => {
        pub(crate) mod $module {
            use bytes::Bytes;
            use mosaik::{Ctx, outbox::Outbox};

            use super::{Block, ROW_BYTES};

            #[derive(Clone, serde::Serialize, serde::Deserialize)]
            struct Row {
                data: Bytes,
                $($field: Option<u64>,)*
            }

            #[mosaik::group(name = $name, founders = 3, voters = 3, upgrade_after = "1s")]
            #[derive(Default)]
            pub(crate) struct Sequencer {
                height: u64,
                rows: imbl::OrdMap<u64, Row>,
                #[outbox(topic)]
                blocks: Outbox<Block>,
            }

            #[mosaik::group]
            impl Sequencer {
                #[command]
                pub(crate) fn add_rows(&mut self, count: u64) {
                    let first = self.rows.len() as u64;
                    for key in first..first + count {
                        let data = Bytes::from(vec![key as u8; ROW_BYTES]);
                        self.rows.insert(key, Row { data, $($field: None,)* });
                    }
                }

                #[timer(every = "200ms")]
                fn seal(&mut self, ctx: &Ctx) {
                    self.height += 1;
                    self.blocks.send(ctx, Block { height: self.height });
                }
            }
        }
    };
}

release!(old, "trial: old sequencer", {});
release!(new, "trial: new sequencer", { fee });

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Role {
    OldSequencer,
    NewSequencer,
    Storage,
}

/// The argument of a node's process.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Launch {
    pub(crate) role: Role,
    pub(crate) data_dir: PathBuf,
    pub(crate) bootstrap: PeerAddr,
}

/// Runs a node until SIGTERM. Prints its id once the node is online.
#[tokio::main]
pub(crate) async fn serve(launch: Launch) -> Result<()> {
    let builder = loopback(NETWORK).catch_signals(true);
    let builder = builder
        .data_dir(launch.data_dir)
        .bootstrap([launch.bootstrap]);
    let network = builder.build().await?;
    match launch.role {
        Role::OldSequencer => {
            let member = old::Sequencer::group_builder(&network).named(GROUP).join();
            member.when().online().await;
        }
        Role::NewSequencer => {
            let member = new::Sequencer::group_builder(&network).named(GROUP).join();
            member.when().online().await;
        }
        Role::Storage => {
            Block::topic_builder(&network).join().when().online().await;
        }
    }
    println!("{}", network.local().id());
    network.run().await
}
