//! Leases that their holder renews by hand, and the items that expire with a lease or after a time.

use std::time::Duration;

use super::{
    error::{Error, ErrorKind},
    store::Store,
    value::Input,
    writing::Write,
};
use crate::{
    collections::{
        LeaseId,
        lease::calls,
        outline::{Kind, encode_insert_for},
    },
    groups::numbered,
};

impl Store {
    /// Opens a lease for [`put_with`](Self::put_with).
    ///
    /// Unlike a [`Lease`](crate::collections::Lease), this lease doesn't renew itself. Call
    /// [`renew_lease`](Self::renew_lease) about three times in each `duration`, from any client.
    ///
    /// # Errors
    /// Fails as a [command](super::Group::command) does. A repetition is safe, because an unused lease just expires.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn run(config: mosaik::dynamic::Store) -> Result<(), mosaik::dynamic::Error> {
    /// use std::time::Duration;
    /// use serde_json::json;
    ///
    /// let lease = config.grant_lease(Duration::from_secs(9)).await?;
    /// config.put_with(lease, Some("nodes"), &[json!("web1").into(), json!(8080).into()]).await?;
    /// while config.renew_lease(lease).await?.is_some() {
    ///     tokio::time::sleep(Duration::from_secs(3)).await;
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn grant_lease(&self, duration: Duration) -> Result<LeaseId, Error> {
        let granted = Box::pin(calls::grant(self.group.typed()?.caller(), duration)).await;
        granted.map_err(|error| Error::of_method(error, true))
    }

    /// Renews a lease for its full duration, and returns that duration. Returns `None` if the lease has ended.
    ///
    /// # Errors
    /// Fails as a [command](super::Group::command) does. A repetition is always safe.
    pub async fn renew_lease(&self, lease: LeaseId) -> Result<Option<Duration>, Error> {
        let renewed = Box::pin(calls::renew(self.group.typed()?.caller(), lease)).await;
        renewed.map_err(|error| Error::of_method(error, true))
    }

    /// Ends a lease, and removes its items. Returns whether the lease was open.
    ///
    /// # Errors
    /// Fails as a [command](super::Group::command) does. A repetition is always safe.
    pub async fn revoke_lease(&self, lease: LeaseId) -> Result<bool, Error> {
        let revoked = Box::pin(calls::revoke(self.group.typed()?.caller(), lease)).await;
        revoked.map_err(|error| Error::of_method(error, true))
    }

    /// Like [`put`](Self::put) on a map or a set, but the item vanishes with the lease. Returns whether its key was absent.
    ///
    /// # Errors
    /// Fails as `put` does, or with [`ErrorKind::LeaseEnded`].
    pub async fn put_with(
        &self,
        lease: LeaseId,
        field: Option<&str>,
        parts: &[Input],
    ) -> Result<bool, Error> {
        self.put_leased(lease, field, parts, false).await
    }

    /// Like [`put_with`](Self::put_with), but writes nothing and returns `false` if the key is present.
    ///
    /// # Errors
    /// Fails as `put_with` does.
    pub async fn claim(
        &self,
        lease: LeaseId,
        field: Option<&str>,
        parts: &[Input],
    ) -> Result<bool, Error> {
        self.put_leased(lease, field, parts, true).await
    }

    /// Like [`put`](Self::put) on a map, but the item expires after `time`, as with
    /// [`insert_for`](crate::collections::MapWriter::insert_for).
    ///
    /// # Errors
    /// Fails as `put` does, and for other collections.
    pub async fn put_for(
        &self,
        time: Duration,
        field: Option<&str>,
        parts: &[Input],
    ) -> Result<(), Error> {
        let shape = self.shape(field).await?;
        if !matches!(shape.kind, Kind::Map | Kind::SortedMap) {
            return Err(ErrorKind::Invalid.because("only the items of a map have a time to live"));
        }
        let (method, insert) = self.encode(&shape, Write::put(shape.kind, parts)?).await?;
        // The key and the value follow the byte of the variant.
        let command = encode_insert_for(insert.slice(1..), time);
        let command = command.map_err(|why| ErrorKind::Invalid.because(why))?;
        self.group.send(method, &command).await.map(drop)
    }

    async fn put_leased(
        &self,
        lease: LeaseId,
        field: Option<&str>,
        parts: &[Input],
        claims: bool,
    ) -> Result<bool, Error> {
        let shape = self.shape(field).await?;
        if !matches!(shape.kind, Kind::Map | Kind::SortedMap | Kind::Set) {
            return Err(
                ErrorKind::Invalid.because("a lease covers only the items of maps and sets")
            );
        }
        let (method, insert) = self.encode(&shape, Write::put(shape.kind, parts)?).await?;
        let caller = self.group.typed()?.caller().clone();
        let command = numbered(method.number, &insert);
        match calls::insert(caller, Ok(command), lease, claims).await {
            Ok(was_absent) => Ok(was_absent),
            Err(error) => Err(self.group.failure(method, &insert, error).await),
        }
    }
}
