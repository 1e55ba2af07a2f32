//! Lets the members and clients of a group run different versions of its types.
//!
//! A group writes one [`GroupSchema`] at a time: in its log, its cached replies and its snapshots.
//! A node with other types converts at its own edge, with a [`Translation`]. So all replicas see
//! the same bytes, and the older program can return.
//!
//! The first schema is the *base*. It is not in the log.
//! Members keep the base in a file, and announce its digests in place of their own.
//! A [`Switch`] entry replaces the schema. Each batch names the schema that it is written in. A
//! batch in a replaced schema is not applied, and its sender writes it again.
//!
//! Queries are not in the log. A client converts them to the types of the member that it asks.

mod deployment;
mod description;
mod early;
mod fit;
pub mod methods;
mod model;
mod placed;
mod program;
mod revision;
mod selector;
mod settings;
mod store;
mod switch;
mod translation;

pub use deployment::GroupTypes;
pub use early::Count;
pub use early::EarlyValues;
pub(crate) use early::{ADVICE, EarlyCounts};
pub use fit::Runs;
pub(crate) use fit::runs;
pub use model::{GroupSchema, Role};
pub(crate) use model::{STATE, SchemaId};
pub use placed::Placed;
pub use program::Cursor;
pub(crate) use program::{Compound, Members, ProgramSchema, Skip, Slot, skip};
pub use revision::FIRST_REVISION;
pub(crate) use revision::{Revisions, revise_fingerprint};
pub(crate) use selector::{DigestType, TimerMethods};
pub use selector::{Relation, Selection, Selector};
pub(crate) use settings::EarlySends;
pub use settings::{Setting, SettingId, Settings};
pub use store::{LEASE, LEASED, TRANSACTION};
pub use switch::SchemaState;
pub(crate) use switch::{SchemaTag, Switch};
pub(crate) use translation::{Translation, Untranslatable};
