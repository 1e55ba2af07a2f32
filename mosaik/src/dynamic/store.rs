//! Connects to a store, and finds its collections.

use std::sync::{Arc, Mutex};

use mosaik_base::{compact::VecMap, rt::lock, status::suggest, wire};
use serde_json::Value;

use super::{
    client::Client,
    error::{Error, ErrorKind, listed},
    group::Group,
    shape::{Part, Shape},
    types::Type,
};
use crate::{
    collections::{
        outline::{Kind, Outline},
        reading::{READ, Request, Response},
    },
    groups::GroupSchema,
};

/// A client of a store or a single collection, from [`Client::store`].
///
/// The methods take the name of a `field`. `None` selects the only collection.
#[derive(Clone, Debug)]
pub struct Store {
    pub(super) group: Arc<Group>,
    /// The collections that have been used, until a member has other types.
    shapes: Arc<Mutex<VecMap<Option<String>, Arc<Shape>>>>,
}

/// The declaration of one collection, from [`Store::collection`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Collection {
    /// The name of the field, or empty for a collection that stands alone.
    pub name: String,
    /// The kind.
    pub kind: Kind,
    /// The keys, the elements of a set, or the indices of a vector.
    pub key: Option<Type>,
    /// The values. A set and a lock have none.
    pub value: Option<Type>,
    /// The priorities of a priority queue.
    pub priority: Option<Type>,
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
        Ok(Store {
            group,
            shapes: Arc::default(),
        })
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

    /// Returns the kind and the types of one collection.
    ///
    /// # Errors
    /// Fails if the store has no such field, or does not answer.
    pub async fn collection(&self, field: Option<&str>) -> Result<Collection, Error> {
        let shape = self.shape(field).await?;
        let of = |part| shape.part(part).ok().map(|(schema, _)| Type::of(schema));
        Ok(Collection {
            name: shape.outline.name.clone(),
            kind: shape.kind,
            key: of(Part::Key),
            value: of(Part::Value),
            priority: of(Part::Priority),
        })
    }

    /// See [`Group::is_current`].
    pub fn is_current(&self) -> bool {
        self.group.is_current()
    }

    pub(super) async fn shape(&self, field: Option<&str>) -> Result<Arc<Shape>, Error> {
        let name = field.map(str::to_owned);
        if let Some(known) = lock(&self.shapes).get(&name) {
            return Ok(known.clone());
        }
        let shape = Arc::new(self.fetch_shape(field).await?);
        lock(&self.shapes).insert(name, shape.clone());
        Ok(shape)
    }

    /// Call this when a member may have other types than those of the shapes.
    pub(super) fn forget_shapes(&self) {
        lock(&self.shapes).clear();
    }

    async fn fetch_shape(&self, field: Option<&str>) -> Result<Shape, Error> {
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
        Ok(Shape::new(
            schema,
            index,
            outline,
            kind,
            self.group.client.dialect,
        ))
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
        let asked = self.group.untyped.query(Some(READ), &request);
        let response = Box::pin(asked).await.map_err(Error::of_group)?;
        match wire::decode(&response).map_err(Error::unreadable)? {
            Response::Failed(why) => {
                Err(ErrorKind::Failed.because(why).context("the member reports"))
            }
            response => Ok(response),
        }
    }
}
