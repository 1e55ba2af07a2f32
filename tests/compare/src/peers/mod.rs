//! The compared systems behind one trait, each used as an application would use it.

#[cfg(feature = "bare")]
mod bare;
#[cfg(feature = "etcd")]
mod etcd;
#[cfg(feature = "hiqlite")]
mod hiqlite;
mod member;
mod mosaik;
mod shards;
mod system;

#[cfg(feature = "bare")]
pub(crate) use self::bare::{BareClient, listen_bare};
#[cfg(feature = "etcd")]
pub(crate) use self::etcd::Etcd;
#[cfg(feature = "hiqlite")]
pub(crate) use self::hiqlite::Hiqlite;
pub(crate) use self::{
    member::Member,
    mosaik::{Mosaik, MosaikClient, start_node},
    shards::{Shards, host_keys},
    system::System,
};
