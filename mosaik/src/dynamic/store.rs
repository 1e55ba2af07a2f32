//! Connects to a store, and finds its collections.

use std::sync::Arc;

use serde_json::Value;

use super::{
    client::Client,
    error::{Error, ErrorKind, listed},
    group::Group,
    shape::Shape,
};
use crate::{
    collections::{
        outline::Outline,
        reading::{READ, Request, Response},
    },
    groups::{GroupError, GroupSchema},
    status::suggest,
    wire,
};

/// A client of a store or a single collection, from [`Client::store`].
///
/// The methods take the name of a `field`. `None` selects the only collection.
#[derive(Clone, Debug)]
pub struct Store {
    pub(super) group: Arc<Group>,
}

impl Client {
    /// Connects to a store.
    ///
    /// # Errors
    /// Fails as [`group`](Self::group) does, or if the group is no store.
    pub async fn store(&self, name: &str) -> Result<Store, Error> {
        let group = Arc::new(self.group(name).await?);
        if !group.schema.is_store() {
            return Err(ErrorKind::Invalid.because(format!(
                "`{name}` is a group, and no store; call a query, or use {}",
                suggest("follow --state {}", &[name])
            )));
        }
        group.untyped.settle().await;
        Ok(Store { group })
    }
}

impl Store {
    /// See [`Group::describe`].
    pub fn describe(&self) -> Value {
        self.group.describe()
    }

    /// Returns the names of the collections. A collection that stands alone has an empty name.
    ///
    /// # Errors
    /// Fails if the store does not answer.
    pub async fn fields(&self) -> Result<Vec<String>, Error> {
        let outlines = Outline::of(&*self.types().await?);
        Ok(outlines.into_iter().map(|outline| outline.name).collect())
    }

    pub(super) async fn shape(&self, field: Option<&str>) -> Result<Shape, Error> {
        let store = &self.group.name;
        let schema = self.types().await?;
        let mut outlines = Outline::of(&schema.described(&self.group.description));
        let names = || outlines.iter().map(|outline| &*outline.name);
        let known = listed(names().filter(|name| !name.is_empty()));
        let index = match field {
            Some(field) => names().position(|name| name == field).ok_or_else(|| {
                let why = format!("`{store}` has no field `{field}`; its fields are {known}");
                ErrorKind::NotFound.because(why)
            })?,
            None if outlines.len() == 1 => 0,
            None => {
                let why = format!("name one field, as in `{store}.FIELD`; the fields are {known}");
                return Err(ErrorKind::Invalid.because(why));
            }
        };
        let outline = outlines.swap_remove(index);
        let kind = outline.kind.ok_or_else(|| {
            Error::unreadable(format!(
                "the schema of `{store}` is stated by hand, so its data cannot be decoded"
            ))
        })?;
        Ok(Shape {
            schema,
            index,
            outline,
            kind,
        })
    }

    /// The types of the member that serves this client.
    async fn types(&self) -> Result<Arc<GroupSchema>, Error> {
        let Response::Described(schema) = self.ask(&Request::Describe).await? else {
            let why = format!("the member does not describe `{}`", self.group.name);
            return Err(ErrorKind::Failed.because(why));
        };
        Ok(schema)
    }

    pub(super) async fn ask(&self, request: &Request) -> Result<Response, Error> {
        let request = wire::encode(request).map_err(|why| ErrorKind::Invalid.because(why))?;
        match Box::pin(self.group.untyped.query(Some(READ), &request)).await {
            Ok(response) => match wire::decode(&response).map_err(Error::unreadable)? {
                Response::Failed(why) => {
                    Err(ErrorKind::Failed.because(why).context("the member reports"))
                }
                response => Ok(response),
            },
            Err(GroupError::Unsupported(old)) => Err(ErrorKind::Outdated.because(format!(
                "{} runs a version of mosaik that does not serve `get`; update it, or use {}",
                old.peer.short(),
                suggest("group export {} FILE", &[&self.group.name])
            ))),
            Err(error) => Err(Error::of_group(error)),
        }
    }
}
