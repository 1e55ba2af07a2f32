//! Transactional outboxes and idempotency keys, which connect a group to the rest of a system.
//!
//! A command runs on every replica, and again when the log is replayed, so it must not call a
//! database or another group itself. Instead it puts a message into an [`Outbox`], which is a field
//! of the group's state. The message is queued if and only if the command is applied. Another group
//! then applies it exactly once and in order, or the leader runs an async function for it, an
//! *effect*, at least once. A [`KeyedOutbox`] sends to the keys of a keyed group.
//!
//! In the other direction, a caller may repeat a command after a crash. A [`Seen`] table recognizes
//! the command by its idempotency key, also called its *request key*, and returns the first result.
//!
//! # Examples
//!
//! A shop takes each order once and passes it to a depot, whose leader prints a label:
//!
//! ```
//! use mosaik::{Ctx, outbox::{EffectKey, Inbox, Outbox, Seen}};
//!
//! #[mosaik::group(name = "shop")]
//! #[derive(Default)]
//! struct Shop {
//!     #[remember("24h")]
//!     orders: Seen<u64, ()>,
//!     #[outbox(to = Depot::ship)]
//!     parcels: Outbox<String>,
//! }
//!
//! #[mosaik::group]
//! impl Shop {
//!     #[command(once = orders[id])]
//!     fn buy(&mut self, ctx: &Ctx, id: u64, item: String) {
//!         self.parcels.send(ctx, format!("{id}: {item}"));
//!     }
//! }
//!
//! #[mosaik::group(name = "depot")]
//! #[derive(Default)]
//! struct Depot {
//!     #[inbox]
//!     inbox: Inbox,
//!     #[outbox(run = print)]
//!     labels: Outbox<String>,
//! }
//!
//! #[mosaik::group]
//! impl Depot {
//!     #[command(inbox)]
//!     fn ship(&mut self, ctx: &Ctx, parcel: String) {
//!         self.labels.send(ctx, parcel);
//!     }
//! }
//!
//! async fn print(key: EffectKey, label: String) -> anyhow::Result<()> {
//!     println!("{key}: {label}");
//!     Ok(())
//! }
//! # fn main() {}
//! ```

// `state` has the fields, and decides everything without I/O. `message` has the commands and queries that a group gains, and
// `control` and `failure` apply them. `fields` finds the fields in a state, and `hooks` ties them to the group. `tasks` run on the leader.
// `declare` is the only generic code besides the fields, and the macros call it.
mod control;
#[doc(hidden)]
pub mod declare;
mod empty_link;
mod failure;
mod fields;
#[cfg(test)]
#[path = "../../harnesses/formats/lists/outboxes.rs"]
mod formats;
mod hooks;
mod inquiry;
mod message;
#[cfg_attr(
    not(feature = "cli"),
    expect(dead_code, reason = "only the command uses some parts")
)]
pub mod operator;
mod presence;
pub(crate) mod solo;
mod state;
mod tasks;
mod undelivered;

pub use declare::destination::Destination;
pub use state::{
    inbox::Inbox,
    lanes::KeyedOutbox,
    position::{EffectKey, OutboxMark},
    queue::Outbox,
    retries::{GivenUp, NextTry, Try},
    seen::{Compared, Seen},
};

// The hosts of keyed groups answer for their keys.
pub(crate) use {
    inquiry::{HostRequest, Inquiry, Positions},
    state::final_ends::{FinalLink, KeyRecord},
    undelivered::{Undelivered, undelivered},
};

// Durable topics receive from outboxes.
pub(crate) use {
    empty_link::add_link,
    fields::{Address, Delivery, DeliveryError, Receiver},
    state::{
        inbox::{Envelope, LinkId, Receipt},
        queue::{Queue, check_size},
    },
};
