//! The link-time registry of declarations, and its checks.

use std::{
    any::TypeId,
    collections::HashMap,
    sync::{LazyLock, Mutex},
};

use mosaik_base::{
    compact::{Order as _, VecMap},
    rt,
    schema::SchemaError,
};

use super::topic::{Declaration, GenericDecl, GroupDecl, Location, TopicDecl};

/// An entry that a macro expansion submits to the link-time registry.
#[derive(Debug)]
#[doc(hidden)]
pub enum Submission {
    /// A declaration on a type without parameters.
    Topic(fn() -> TopicDecl),
    /// A declaration on a generic type.
    Generic(GenericDecl),
    /// The declaration of a group without parameters.
    Group(fn() -> GroupDecl),
    /// The declaration of a store without parameters.
    Store(fn() -> GroupDecl),
    /// The type that a group names as `previous`.
    Previous(fn() -> TypeId),
}

inventory::collect!(Submission);

/// The declaration kind and the type. One type can have declarations of several kinds.
type Key = (&'static str, TypeId);

fn key(declaration: &Declaration) -> Key {
    (declaration.kind(), declaration.type_id())
}

static DECLARED: LazyLock<HashMap<Key, Declaration>> = LazyLock::new(|| {
    inventory::iter::<Submission>()
        .filter_map(|submission| match submission {
            Submission::Topic(declaration) => Some(Declaration::Topic(declaration())),
            Submission::Group(declaration) => Some(Declaration::Group(declaration())),
            Submission::Store(declaration) => Some(Declaration::Store(declaration())),
            Submission::Generic(_) | Submission::Previous(_) => None,
        })
        .map(|decl| (key(&decl), decl))
        .collect()
});

/// Instances of generic declarations, registered on first use.
static INSTANCES: Mutex<VecMap<Key, Declaration>> = Mutex::new(VecMap::new());

/// Returns all declarations of this binary, sorted by name. Instances of generic declarations are
/// included once they have been used.
pub fn declarations() -> Vec<Declaration> {
    let instances = rt::lock(&INSTANCES);
    let declared = DECLARED.values().chain(instances.values());
    let mut all: Vec<_> = declared.cloned().collect();
    all.order_by_key(|decl| (decl.name(), decl.kind(), decl.type_name()));
    all
}

/// The declaration of the type with this id, if it has one that is not generic.
pub fn topic_of_type(id: TypeId) -> Option<&'static TopicDecl> {
    match DECLARED.get(&("topic", id)) {
        Some(Declaration::Topic(topic)) => Some(topic),
        _ => None,
    }
}

/// The generic declaration that the type called `type_name` is an instance of.
///
/// Rust offers no look-up of instances by type, so this compares names as
/// [`std::any::type_name`] spells them.
pub fn generic_origin(type_name: &str) -> Option<&'static GenericDecl> {
    inventory::iter::<Submission>()
        .filter_map(|submission| match submission {
            Submission::Generic(decl) => Some(decl),
            _ => None,
        })
        .find(|decl| decl.has_instance(type_name))
}

/// Whether a generic type called `ident` has a declaration.
pub(super) fn is_generic(ident: &str) -> bool {
    inventory::iter::<Submission>()
        .any(|submission| matches!(submission, Submission::Generic(decl) if decl.ident == ident))
}

/// Registers an instance of a generic declaration on its first use.
///
/// # Errors
/// Fails if another declaration has the same name and a different schema.
pub fn register_instance(decl: Declaration) -> Result<(), ConflictError> {
    if DECLARED.contains_key(&key(&decl)) {
        return Ok(());
    }
    let mut instances = rt::lock(&INSTANCES);
    if instances.contains_key(&key(&decl)) {
        return Ok(());
    }
    let others = DECLARED.values().chain(instances.values());
    for other in others.filter(|other| name(other) == name(&decl)) {
        compare(other, &decl)?;
    }
    instances.insert(key(&decl), decl);
    Ok(())
}

/// Checks that declarations with the same name have the same kind and schema.
///
/// Groups and stores share one namespace. Topics have their own.
///
/// # Errors
/// Returns the first conflict, with the locations of both declarations.
pub fn check_declarations() -> Result<(), ConflictError> {
    let mut seen: VecMap<(bool, &str), Declaration> = VecMap::new();
    for decl in declarations().into_iter().filter(|decl| !is_previous(decl)) {
        match seen.get(&name(&decl)) {
            Some(first) => compare(first, &decl)?,
            None => {
                seen.insert(name(&decl), decl);
            }
        }
    }
    Ok(())
}

/// Whether another group names this group as `previous`. The two then share a name.
fn is_previous(decl: &Declaration) -> bool {
    matches!(decl, Declaration::Group(_)) && is_previous_type(decl.type_id())
}

/// Whether a group names this type as `previous`.
pub fn is_previous_type(state: TypeId) -> bool {
    let names_it =
        |submission: &Submission| matches!(submission, Submission::Previous(id) if id() == state);
    inventory::iter::<Submission>().any(names_it)
}

/// Returns the namespace (`true` for groups and stores) and the name.
fn name(decl: &Declaration) -> (bool, &'static str) {
    (!matches!(decl, Declaration::Topic(_)), decl.name())
}

/// Formats the kind and type name for an error message.
fn of_kind(decl: &Declaration) -> Box<str> {
    format!("{} `{}`", decl.kind(), decl.type_name()).into()
}

fn compare(first: &Declaration, second: &Declaration) -> Result<(), ConflictError> {
    if first.kind() != second.kind() {
        return Err(ConflictError::Kinds {
            name: first.name().into(),
            first: (of_kind(first), first.location()),
            second: (of_kind(second), second.location()),
        });
    }
    let schema = |decl: &Declaration| {
        let location = decl.location();
        let resolved = decl.schema().resolve(decl.name());
        resolved.map_err(|source| ConflictError::Untraceable { location, source })
    };
    let a = schema(first)?;
    let b = schema(second)?;
    if a.fingerprint() == b.fingerprint() && a.length_difference(&b).is_none() {
        return Ok(());
    }
    Err(ConflictError::Schemas {
        what: format!("{} `{}`", first.kind(), first.name()).into(),
        first: (first.type_name(), first.location()),
        second: (second.type_name(), second.location()),
        difference: a
            .difference(&b)
            .unwrap_or_else(|| "their stated schemas differ".into()),
    })
}

/// Two declarations of this binary contradict each other.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConflictError {
    /// Two declarations share a name but not a schema. Rename one with `name = "…"`, or use a
    /// single type.
    #[error(
        "{what} is declared as `{}` at {} and differently as `{}` at {}: {difference}; \
         give one of them another name with `name = \"…\"`",
        first.0, first.1, second.0, second.1
    )]
    Schemas {
        /// The shared kind and name.
        what: Box<str>,
        /// The type and location of the first declaration.
        first: (&'static str, Location),
        /// The type and location of the second declaration.
        second: (&'static str, Location),
        /// How their schemas differ.
        difference: String,
    },
    /// A group and a store share a name, but a store is also a group. Rename one with `name = "…"`.
    #[error(
        "`{name}` is declared as the {} at {} and as the {} at {}, which cannot share a name; give one of them another \
         name with `name = \"…\"`",
        first.0, first.1, second.0, second.1
    )]
    Kinds {
        /// The shared name.
        name: Box<str>,
        /// The kind, type and location of the first declaration.
        first: (Box<str>, Location),
        /// The kind, type and location of the second declaration.
        second: (Box<str>, Location),
    },
    /// A schema cannot be traced for comparison. State it by hand, as `source` explains.
    #[error("the schema of the declaration at {location} cannot be compared: {source}")]
    Untraceable {
        /// The source location of the declaration.
        location: Location,
        /// Why its schema cannot be traced.
        source: SchemaError,
    },
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::declare::SchemaSource;

    fn declared(type_name: &'static str, version: &'static str) -> GroupDecl {
        GroupDecl {
            name: "book",
            type_name,
            type_id: TypeId::of::<()>(),
            location: Location {
                file: "book.rs",
                line: 7,
            },
            schema: SchemaSource::Stated(version),
        }
    }

    #[test]
    fn group_and_store_with_same_name_conflict() {
        let group = Declaration::Group(declared("Book", "1"));
        let store = Declaration::Store(declared("Orders", "1"));
        assert_eq!(name(&group), name(&store));
        let error = compare(&group, &store).unwrap_err().to_string();
        for part in ["`book`", "group `Book` at book.rs:7", "store `Orders`"] {
            assert!(error.contains(part), "{error}");
        }
        assert!(compare(&group, &group).is_ok());
        let other = Declaration::Store(declared("Others", "2"));
        let error = compare(&store, &other).unwrap_err().to_string();
        assert!(error.contains("store `book`"), "{error}");
    }
}
