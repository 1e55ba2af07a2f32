//! The typed handle of a keyed group.

use std::{
    any::{TypeId, type_name},
    fmt,
    marker::PhantomData,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use futures::future::BoxFuture;
use mosaik_base::{
    compact::{Order, VecMap},
    error_text::ErrorText,
    id::{
        PeerId,
        keyed::{self, MAX_KEYS},
    },
    rt::{self, Backoff, Instant, lock, watch},
};

use super::{
    access::Access,
    deletion::{DeleteOptions, Deleted},
    error::KeyError,
    host::{self, Kind},
    operator::Operator,
    proto::directory::Directory,
};
use crate::{
    groups::{
        Application, GroupBuilder, GroupClient, Refusal,
        layer::{Caller, Locator, Selector},
    },
    key::{KeyedGroup, is_key, key_text, parse_key},
    operator::Reach,
};

/// The longest name of a keyed group, in bytes. With a key, it must fit the name of a group.
const MAX_NAME: usize = 120;
/// The least time between two questions about an announced key.
const SHARED_FOR: Duration = Duration::from_millis(100);
/// The pause between two questions whether the key of a waiting call exists.
const RECHECK: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));

/// Creates, lists, deletes and calls the keys of a keyed group. The generated function `keyed` returns this handle.
///
/// All handles of a node share their clients.
pub struct Keyed<M>(Arc<Shared>, PhantomData<fn() -> M>);

struct Shared {
    operator: Operator,
    kind: Kind,
    clients: Mutex<VecMap<String, Caller>>,
}

impl<M: Application + KeyedGroup> GroupBuilder<M> {
    /// Returns the handle of a keyed group. This node hosts no key because of it.
    pub fn keyed(self) -> Keyed<M> {
        self.open_keyed(false)
    }

    /// Makes this node a host of a keyed group, as the option `join` does. A host needs a data directory.
    pub fn host_keys(self) -> Keyed<M> {
        self.open_keyed(true)
    }

    /// How long a host keeps the export of a deleted key. Default 30 days.
    pub fn retain_exports(mut self, time: Duration) -> Self {
        self.options.retain_exports = time;
        self
    }

    /// The bytes that a host spends on the exports of deleted keys. Default 1 GiB. See
    /// [`Options::retain_exports_bytes`](crate::groups::Options::retain_exports_bytes).
    pub fn retain_exports_bytes(mut self, bytes: u64) -> Self {
        self.options.retain_exports_bytes = bytes;
        self
    }

    fn open_keyed(mut self, hosts: bool) -> Keyed<M> {
        self.options.is_placed.0 = true;
        let kind = Kind {
            state: TypeId::of::<M>(),
            join: |groups, name, options, refused| {
                let mut builder = groups.of::<M>(name).options(options);
                builder.refused = refused;
                builder.join().without_state()
            },
            connect: |groups, name, options| {
                groups.of::<M>(name).options(options).connect().caller()
            },
            is_key: is_key::<M>,
        };
        self.options.per.0 = Some(kind.is_key);
        let hosted = match hosts {
            true => Some(self.groups.check_member::<M>(&self.name, &self.options)),
            false => None,
        };
        let mut directory = self
            .groups
            .of(keyed::directory_name(&self.name))
            .options(self.options);
        directory.refused = self.refused;
        Keyed(
            Shared::open(&self.name, directory, kind, hosted),
            PhantomData,
        )
    }
}

impl<M: KeyedGroup> Keyed<M> {
    /// Creates the group for a key, on the least loaded hosts and in different zones.
    ///
    /// `Ok` means that the key exists, whether this call or an earlier one has created it. So
    /// several nodes can create the same key without coordinating.
    ///
    /// # Errors
    ///
    /// Fails if the key has been deleted, a limit is reached, too few hosts run or the key
    /// directory is down. After [`KeyError::Unconfirmed`] or [`KeyError::Directory`], the key may
    /// still be created. The call is always safe to repeat.
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the key may still be created.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(markets: mosaik::keyed::Keyed<impl mosaik::keyed::KeyedGroup<Key = u32>>) -> anyhow::Result<()> {
    /// markets.create(7).await?;
    /// let market = markets.get(7);
    /// # Ok(()) }
    /// ```
    pub async fn create(&self, key: M::Key) -> Result<(), KeyError> {
        let key = key_text(&key).map_err(|why| KeyError::Invalid(why.into()))?;
        self.operator().create(&key).await
    }

    /// Returns the client of a key. If the key does not exist, calls fail at once with
    /// [`UnknownKey`](crate::GroupError::UnknownKey).
    pub fn get(&self, key: M::Key) -> M::Client {
        GroupClient::new(self.0.client(key_text(&key))).into()
    }

    /// Lists the keys that exist, numbers by value and strings by their bytes.
    ///
    /// # Errors
    ///
    /// If the directory is down, or lists a key of another type. See [`KeyError`].
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe, because it only reads.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(markets: mosaik::keyed::Keyed<impl mosaik::keyed::KeyedGroup<Key = u32>>) -> anyhow::Result<()> {
    /// for key in markets.keys().await? {
    ///     println!("market {key}");
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn keys(&self) -> Result<Vec<M::Key>, KeyError> {
        let unfit = |key: &str| {
            KeyError::Invalid(format!("the key {key:?} is no `{}`", type_name::<M::Key>()))
        };
        let keys = self.0.keys().await?;
        keys.iter()
            .map(|key| parse_key(key).ok_or_else(|| unfit(key)))
            .collect()
    }

    /// Deletes a key for good, once its outboxes are empty. Each host first saves the state as an export in its data
    /// directory. Does nothing if the key has been deleted. A deletion that the directory knows only from a backup gives
    /// [`KeyError::Unknown`].
    ///
    /// The exports [expire](crate::groups::Options::retain_exports). Pending timers never fire, and a warning in the log names them.
    ///
    /// Stop the key's writers first, or its outboxes may never be empty. Commands wait during the last check.
    ///
    /// If the hosts have an [`operator_secret`](crate::Builder::operator_secret), this node needs it too.
    /// If the key has outboxes, all its hosts must run.
    ///
    /// # Errors
    ///
    /// If the key has never existed, is unavailable, or has messages that it cannot deliver. See [`KeyError`].
    /// After [`KeyError::Unconfirmed`] or [`KeyError::Directory`], the deletion may still take
    /// effect. The call is always safe to repeat.
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, the key may or may not be deleted. Call again to finish.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(markets: mosaik::keyed::Keyed<impl mosaik::keyed::KeyedGroup<Key = u32>>) -> anyhow::Result<()> {
    /// markets.delete(7).await?;
    /// # Ok(()) }
    /// ```
    pub async fn delete(&self, key: M::Key) -> Result<(), KeyError> {
        let options = DeleteOptions::default();
        self.delete_with(key, options).await.map(drop)
    }

    /// Like [`delete`](Self::delete), by force or without an export. The result names the timers that were pending.
    ///
    /// # Errors
    /// See [`KeyError`].
    pub async fn delete_with(
        &self,
        key: M::Key,
        options: DeleteOptions,
    ) -> Result<Deleted, KeyError> {
        let key = key_text(&key).map_err(|why| KeyError::Invalid(why.into()))?;
        let deleted = self.operator().delete_with(&key, options).await?;
        lock(&self.0.clients).remove(&key);
        Ok(deleted)
    }

    /// The operations of `mosaik keyed`.
    pub fn operator(&self) -> &Operator {
        &self.0.operator
    }
}

impl Shared {
    /// On a host, `hosted` has the schemas of the keys.
    fn open(
        family: &str,
        mut directory: GroupBuilder<Directory>,
        kind: Kind,
        hosted: Option<Result<Arc<Selector>, Refusal>>,
    ) -> Arc<Self> {
        if let Some(Err(unfit)) = &hosted {
            directory.refused.get_or_insert_with(|| unfit.clone());
        }
        let bad = |why: String| Some(Refusal::BadOptions(why));
        if !(1..=MAX_NAME).contains(&family.len()) || family.contains('/') {
            directory.refused = bad(format!(
                "the name of a keyed group has 1 to {MAX_NAME} bytes, and no `/`; the default name has one, so declare `name`"
            ));
        } else if directory.options.recover_after.is_some() {
            directory.refused = bad(
                "a keyed group cannot have `recover_after`, which could give a key two histories"
                    .into(),
            );
        }
        let Reach { groups, options } = Reach::of(&directory);
        let refused = directory.refused.clone();
        let fits = |existing: &Self| {
            existing.kind.state == kind.state
                && existing.operator.0.family == family
                && existing.operator.0.reach.options == options
        };
        let shared = groups.singleton(fits, || Self {
            operator: Operator(Arc::new(Access::new(family, directory))),
            kind,
            clients: Mutex::default(),
        });
        if let Some(schemas) = hosted {
            host::start(
                shared.operator.0.clone(),
                kind,
                refused.map_or(schemas, Err),
            );
        }
        shared
    }

    fn client(self: &Arc<Self>, key: Result<String, ErrorText>) -> Caller {
        let access = &self.operator.0;
        let key = match key {
            Ok(key) => key,
            Err(why) => {
                return access.reach.groups.failing_client(
                    &access.name(""),
                    access.reach.options.command_timeout,
                    Refusal::BadOptions(why.into()),
                );
            }
        };
        let mut clients = lock(&self.clients);
        if let Some(client) = clients.get(&key) {
            return client.clone();
        }
        if clients.len() > MAX_KEYS {
            clients.retain(|_, client| client.shared.is_led());
        }
        let mut options = access.reach.options.clone();
        options.locator.0 = Some(Arc::new(Lookup {
            shared: Arc::downgrade(self),
            key: key.clone(),
            asked_at: Mutex::default(),
            hosts: watch::Sender::new(Vec::new()),
        }));
        let client = (self.kind.connect)(&access.reach.groups, access.name(&key), options);
        clients.insert(key, client.clone());
        client
    }

    fn keys(&self) -> BoxFuture<'_, Result<Vec<String>, KeyError>> {
        Box::pin(async {
            let mut entries = self.operator.0.list().await?;
            entries.retain(|(_, entry)| entry.exists());
            let mut keys: Vec<_> = entries.into_iter().map(|(key, _)| key).collect();
            // Only a string keeps a leading zero.
            if !(self.kind.is_key)("01") {
                keys.order_by_key(|key| {
                    (
                        key.parse::<u128>().ok(),
                        key.parse::<i128>().ok(),
                        key.clone(),
                    )
                });
            }
            Ok(keys)
        })
    }
}

#[derive(Debug)]
struct Lookup {
    shared: Weak<Shared>,
    /// When any call has last asked for this key.
    asked_at: Mutex<Option<Instant>>,
    hosts: watch::Sender<Vec<PeerId>>,
    key: String,
}

impl Lookup {
    /// During a failover, thousands of calls can wait for a key that is announced.
    fn may_ask(&self, shared: &Shared) -> bool {
        let mut asked_at = lock(&self.asked_at);
        if asked_at.is_some_and(|asked_at| asked_at.elapsed() < SHARED_FOR)
            && shared.operator.0.is_announced(&self.key)
        {
            return false;
        }
        *asked_at = Some(rt::now());
        true
    }
}

impl Locator for Lookup {
    fn hosts(&self) -> &watch::Sender<Vec<PeerId>> {
        &self.hosts
    }

    fn unknown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let mut pause = RECHECK;
            let mut is_first = true;
            loop {
                // The catalog can still list a deleted key, so a call that waits asks anyway.
                if let Some(shared) = self.shared.upgrade()
                    && !(std::mem::take(&mut is_first) && shared.operator.0.is_announced(&self.key))
                    && self.may_ask(&shared)
                    && let Ok(found) = shared.operator.0.find(&self.key).await
                {
                    if found.is_deleted
                        || (found.entry.is_none() && !shared.operator.0.is_announced(&self.key))
                    {
                        lock(&shared.clients).remove(&self.key);
                        return;
                    }
                    self.hosts.send_replace(
                        found
                            .entry
                            .into_iter()
                            .flat_map(|entry| entry.hosts)
                            .collect(),
                    );
                }
                rt::sleep(pause.step()).await;
            }
        })
    }
}

impl<M> Clone for Keyed<M> {
    fn clone(&self) -> Self {
        Self(self.0.clone(), PhantomData)
    }
}

impl<M> fmt::Debug for Keyed<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Keyed")
            .field(&self.0.operator.0.family)
            .finish()
    }
}
