//! The events of a group, and the state that they start from.

use std::fmt;

use mosaik_base::{id::GroupId, schema::JsonText, status::suggest};

use super::{
    error::{Error, ErrorKind},
    group::Group,
};
use crate::groups::{Cursor, DynamicFollower, GroupError, GroupReport};

/// The largest encoded state that is fetched, in bytes: 64 MiB.
const MAX_STATE: u64 = 64 * 1024 * 1024;

/// Reads the events of a group, from [`Group::follow`].
pub struct Follower {
    group: String,
    events: DynamicFollower,
}

/// One step of a [`Follower`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Followed {
    /// The place after this step. A follower on any node can resume there.
    pub cursor: Cursor,
    /// The events of one version. `None` means that the events up to the cursor are lost.
    pub events: Option<Vec<JsonText>>,
}

impl Group {
    /// Follows the events after a cursor.
    ///
    /// # Errors
    /// Fails for a store.
    pub fn follow(&self, after: Cursor) -> Result<Follower, Error> {
        self.check_events()?;
        let events = self.untyped.follow(after, self.description.clone());
        Ok(Follower {
            group: self.name.clone(),
            events,
        })
    }

    /// Returns the place of the most authoritative member.
    ///
    /// # Errors
    /// Fails if no member answers.
    pub async fn cursor(&self) -> Result<Cursor, Error> {
        let report = self.report().await?;
        let cursor = report
            .best()
            .and_then(|best| Some(Cursor::in_charter(best.charter, best.version?)));
        cursor.ok_or_else(|| {
            let why = format!("no member of `{}` reports its version", self.name);
            ErrorKind::Unavailable.because(why)
        })
    }

    /// Returns the state and its place. This needs the rights for an [export](crate::Groups::export).
    ///
    /// # Errors
    /// Fails if the export fails, or has more than 64 MiB.
    pub async fn state(&self) -> Result<(JsonText, Cursor), Error> {
        let name = &self.name;
        let groups = self.client.network.groups();
        let context = &format!("cannot read the state of `{name}`");
        let failed = |why: &dyn fmt::Display| ErrorKind::Failed.because(why).context(context);
        let member = self.report().await?.best().map(|best| best.peer);
        let member = member.ok_or_else(|| ErrorKind::Unavailable.because(context))?;
        let types = || Box::pin(groups.written_types(GroupId::from_name(name), member));
        let schema = types().await.map_err(|why| failed(&why))?;
        let exporting = Box::pin(groups.export(name, Some(member), self.client.key.as_deref()));
        let exporting = exporting.await.map_err(|why| failed(&why))?;
        let length = exporting.header().length;
        if length > MAX_STATE {
            return Err(Error::unreadable(format!(
                "the state has {length} bytes, which is too large for JSON; use {}",
                suggest("group export {} FILE", &[name])
            )));
        }
        let export = exporting.collect().await.map_err(|why| failed(&why))?;
        if types().await.map_err(|why| failed(&why))?.id() != schema.id() {
            let why = "the group has just switched to new types; try again";
            return Err(ErrorKind::Unavailable.because(why));
        }
        let schema = schema.described(&self.description);
        let state = schema.state().ok_or_else(|| Error::unreadable(context))?;
        let user_state = export.user_state();
        let bytes = match user_state.map_err(|why| Error::unreadable(why).context(context))? {
            // In a group without timers, the end of the state can only resemble their trailer.
            (_, Some(bytes)) if !schema.timers().is_empty() => bytes,
            (bytes, _) => bytes,
        };
        let state = state.schema.to_large_json(bytes);
        let state = state.map_err(|why| Error::unreadable(why).context(context))?;
        let cursor = Cursor::in_charter(Some(export.header.charter), export.header.version);
        Ok((state, cursor))
    }

    pub(crate) fn check_events(&self) -> Result<(), Error> {
        let name = &self.name;
        if self.schema.is_store() {
            return Err(ErrorKind::Invalid.because(format!(
                "`{name}` is a store, which has no events; use {}",
                suggest("get --watch {}", &[name])
            )));
        }
        Ok(())
    }

    async fn report(&self) -> Result<GroupReport, Error> {
        let report = Box::pin(self.client.network.groups().report(&self.name)).await;
        report.map_err(|why| ErrorKind::Unavailable.because(why))
    }
}

impl Follower {
    /// Waits for the next step.
    ///
    /// # Errors
    /// Fails if the group has no events, or an event cannot be converted.
    pub async fn recv(&mut self) -> Result<Followed, Error> {
        match self.events.next().await {
            Ok((cursor, events)) => Ok(Followed { cursor, events }),
            Err(GroupError::Unsupported(_) | GroupError::Refused(_)) => {
                Err(ErrorKind::NotFound.because(format!("`{}` declares no events", self.group)))
            }
            Err(error) => Err(Error::of_group(error)),
        }
    }
}

impl fmt::Debug for Follower {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Follower")
            .field("group", &self.group)
            .finish_non_exhaustive()
    }
}
