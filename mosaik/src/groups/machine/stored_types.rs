//! The types of the values that a group keeps on a disk.
//!
//! postcard writes no names, so a value can be misread as another type. A file next to the
//! snapshots therefore holds the schemas that the values were written with. They are compared with
//! the program's schemas before any value is read. Full schemas are stored, so that a later version
//! can read values of an older type.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    declare::Schema,
    groups::proto::versions::MAX_METHODS,
    wire::{self, EncodeError},
};

/// The format of the file.
const FORMAT: u8 = 1;
/// Maximum number of recorded commands, including commands that the program no longer has.
const MAX_COMMANDS: usize = 4 * MAX_METHODS;

/// The types of the values that a group keeps on a disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredTypes {
    /// The name and encoded schema of each part of the state.
    state: Vec<(String, Vec<u8>)>,
    /// The collections that the state consists of, if it is a store.
    collections: Vec<Collection>,
    /// The encoded argument and return type schemas of each command. Empty for a store, whose key
    /// and value types are part of the state.
    commands: BTreeMap<String, [Vec<u8>; 2]>,
}

/// A collection of a store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Collection {
    /// The command that writes to the collection.
    command: String,
    /// The command's argument type, which distinguishes a set from a vector of the same items.
    writes: String,
}

impl StoredTypes {
    pub(super) fn add_state(&mut self, what: &str, schema: &Schema) {
        self.state.push((what.into(), encoded(schema)));
    }

    /// Declares the collections of the state by the names of their write commands.
    pub(super) fn set_collections(&mut self, commands: &[&str]) {
        let collection = |command: &&str| Collection {
            command: (*command).into(),
            writes: String::new(),
        };
        self.collections = commands.iter().map(collection).collect();
    }

    pub(super) fn add_command(&mut self, name: &str, schemas: &[Schema; 2]) {
        let mut collections = self.collections.iter_mut();
        if let Some(collection) = collections.find(|known| known.command == name) {
            collection.writes = schemas[0].type_name().unwrap_or_default().into();
        } else if self.collections.is_empty() {
            let schemas = schemas.each_ref().map(encoded);
            self.commands.insert(name.into(), schemas);
        }
    }

    pub(crate) fn encode(&self) -> Result<Vec<u8>, EncodeError> {
        let mut bytes = vec![FORMAT];
        wire::encode_onto(self, &mut bytes)?;
        Ok(bytes)
    }

    /// Decodes the content of the file.
    ///
    /// # Errors
    /// Fails if the file is damaged or was written by a later version.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, String> {
        match bytes.split_first() {
            Some((&FORMAT, types)) => wire::decode(types).map_err(|error| error.to_string()),
            Some((found, _)) => Err(format!(
                "it has format {found}, this version knows {FORMAT}"
            )),
            None => Err("it is empty".into()),
        }
    }

    /// Describes the first incompatibility between this program's types and the `written` types.
    /// Returns `None` if this program can read all stored values.
    pub(crate) fn difference(&self, written: &Self) -> Option<String> {
        if self.collections != written.collections {
            let (here, there) = (self.collections(), written.collections());
            return Some(format!("this program has {here}, and the disk {there}"));
        }
        let (here, there) = (self.parts(), written.parts());
        if here != there {
            return Some(format!("this program has {here}, and the disk {there}"));
        }
        let state = self.state.iter().zip(&written.state);
        let state = state.map(|((what, here), (_, there))| (what.clone(), here, there));
        let commands = self.commands.iter().filter_map(|(name, here)| {
            let there = written.commands.get(name)?;
            Some((name, here, there))
        });
        let commands = commands.flat_map(|(name, [takes, returns], there)| {
            [
                (format!("what `{name}` takes"), takes, &there[0]),
                (format!("what `{name}` returns"), returns, &there[1]),
            ]
        });
        state.chain(commands).find_map(|(what, here, there)| {
            let sentence = difference(here, there)?;
            Some(format!(
                "{what}, here in this program and there on the disk: {sentence}"
            ))
        })
    }

    /// Formats the collections for an error message.
    fn collections(&self) -> String {
        let names = self.collections.iter().map(|known| {
            let Collection { command, writes } = known;
            let name = command.strip_suffix(".write").unwrap_or(command);
            format!("`{name}` (`{writes}`)")
        });
        let names: Vec<_> = names.collect();
        match names.is_empty() {
            true => "no collections".into(),
            false => format!("the collections {}", names.join(", ")),
        }
    }

    /// Formats the names of the state's parts for an error message.
    fn parts(&self) -> String {
        let names = self.state.iter().map(|(what, _)| what.as_str());
        names.collect::<Vec<_>>().join(", ")
    }

    /// Adds the commands that this program no longer has: the log may hold them.
    pub(crate) fn remember(&mut self, written: Self) {
        for (name, schemas) in written.commands {
            if self.commands.len() == MAX_COMMANDS {
                return;
            }
            self.commands.entry(name).or_insert(schemas);
        }
    }
}

/// Encodes a schema with all field and variant names, because a later program may have different
/// aliases or none.
fn encoded(schema: &Schema) -> Vec<u8> {
    schema.with_aliases().encode()
}

/// Describes why values written with the encoded schema `there` would be misread with the encoded
/// schema `here`.
fn difference(here: &[u8], there: &[u8]) -> Option<String> {
    if here == there {
        return None;
    }
    match (Schema::decode(here), Schema::decode(there)) {
        (Ok(here), Ok(there)) => here.difference_for_reading(&there),
        (Err(error), _) | (_, Err(error)) => Some(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;

    use super::*;
    use crate::{declare::SchemaSource, groups::machine::Interface};

    #[derive(Serialize, Deserialize)]
    struct Order {
        price: u64,
        size: u64,
    }

    mod swapped {
        #[derive(serde::Serialize, serde::Deserialize)]
        pub(super) struct Order {
            size: u64,
            price: u64,
        }

        #[derive(serde::Serialize, serde::Deserialize)]
        pub(super) struct Pair(u8, u8);
    }

    /// The same order, whose price was once called `px`.
    mod aliased {
        #[derive(serde::Serialize, serde::Deserialize)]
        pub(super) struct Order {
            #[serde(alias = "px")]
            price: u64,
            size: u64,
        }

        #[derive(serde::Serialize, serde::Deserialize)]
        pub(super) enum Side {
            #[serde(alias = "B")]
            Buy,
            Sell,
        }
    }

    /// Types whose fields or variants were reordered or renamed.
    mod moved {
        #[derive(serde::Serialize, serde::Deserialize)]
        pub(super) struct Order {
            size: u64,
            #[serde(alias = "px")]
            price: u64,
        }

        #[derive(serde::Serialize, serde::Deserialize)]
        pub(super) enum Side {
            Sell,
            #[serde(alias = "B")]
            Buy,
        }

        pub(super) mod renamed {
            #[derive(serde::Serialize, serde::Deserialize)]
            pub(in super::super) struct Order {
                #[serde(alias = "price")]
                cents: u64,
                size: u64,
            }
        }
    }

    fn types<State: Serialize + DeserializeOwned>(
        build: impl FnOnce(&mut Interface),
    ) -> StoredTypes {
        let mut interface = Interface::of::<State>(SchemaSource::Traced(Schema::trace::<State>));
        build(&mut interface);
        let types = interface.stored();
        let decoded = StoredTypes::decode(&types.encode().unwrap());
        assert_eq!(decoded.as_ref(), Ok(&**types));
        StoredTypes::clone(types)
    }

    #[track_caller]
    fn check(here: &StoredTypes, there: &StoredTypes, expected: Option<&[&str]>) {
        let found = here.difference(there);
        match expected {
            None => assert_eq!(found, None),
            Some(words) => {
                let found = found.expect("a difference");
                assert!(words.iter().all(|word| found.contains(word)), "{found}");
            }
        }
    }

    #[test]
    fn swapped_fields_are_described() {
        let (here, there) = (
            types::<Vec<swapped::Order>>(|_| ()),
            types::<Vec<Order>>(|_| ()),
        );
        check(&here, &here, None);
        check(
            &here,
            &there,
            Some(&["the state", "`Order`", "`size`", "`price`"]),
        );
    }

    #[test]
    fn state_with_aliases_is_compared_by_names() {
        let plain = types::<Vec<Order>>(|_| ());
        let aliased = types::<Vec<aliased::Order>>(|_| ());
        let moved = types::<Vec<moved::Order>>(|_| ());
        let renamed = types::<Vec<moved::renamed::Order>>(|_| ());
        for (here, there) in [(&plain, &aliased), (&aliased, &plain), (&renamed, &plain)] {
            check(here, there, None);
        }
        check(&aliased, &renamed, None);
        for there in [&plain, &aliased] {
            check(&moved, there, Some(&["`Order`", "`size` here", "price"]));
        }
        let sides = types::<aliased::Side>(|_| ());
        check(&sides, &sides, None);
        check(
            &types::<moved::Side>(|_| ()),
            &sides,
            Some(&["`Side`", "`Sell` here"]),
        );
        // Aliases do not affect the announced fingerprint.
        let print = |schema: Result<Schema, _>| schema.unwrap().fingerprint();
        let announced = print(Schema::trace::<aliased::Order>());
        assert_eq!(announced, print(Schema::trace::<moved::Order>()));
    }

    #[test]
    fn appended_variants_are_compatible() {
        #[derive(Serialize, Deserialize)]
        enum Command {
            Put(Order),
            Clear,
        }
        #[derive(Serialize, Deserialize)]
        struct Log(Vec<Option<Command>>, Order);
        mod later {
            #[derive(serde::Serialize, serde::Deserialize)]
            pub(super) enum Command {
                Put(super::Order),
                Clear,
                Undo { last: u8 },
            }
            #[derive(serde::Serialize, serde::Deserialize)]
            pub(super) struct Log(Vec<Option<Command>>, super::Order);
        }
        let (old, new) = (types::<Log>(|_| ()), types::<later::Log>(|_| ()));
        check(&new, &old, None);
        // The disk may hold the last variant.
        check(&old, &new, Some(&["`Command`", "`Undo`", "only there"]));
        let (old, new) = (
            types::<u8>(|i| i.command::<(Command,), ()>("run")),
            types::<u8>(|i| i.command::<(later::Command,), ()>("run")),
        );
        check(&new, &old, None);
    }

    #[test]
    fn only_shared_commands_are_compared() {
        let old = types::<u8>(|i| i.command::<(Order,), u8>("put"));
        let new = types::<u8>(|i| i.command::<(swapped::Order,), u8>("put"));
        let more = types::<u8>(|i| {
            i.command::<(Order,), u8>("put");
            i.command::<(), ()>("reset");
            i.query::<(), ()>("all");
        });
        let other = types::<u8>(|i| i.command::<(), ()>("reset"));
        check(&new, &old, Some(&["what `put` takes", "`size`"]));
        check(&more, &old, None);
        check(&old, &more, None);
        check(&other, &old, None);
        // A removed command stays on record.
        let mut later = other;
        later.remember(old);
        check(&new, &later, Some(&["what `put` takes"]));
        let asked = types::<u8>(|i| i.query::<(u8,), u8>("put"));
        check(&asked, &new, None);
    }

    #[test]
    fn collections_differ_by_name_and_not_by_command() {
        let store = |names: &[&str]| {
            types::<(u8, u8)>(|i| {
                i.collections(names);
                i.command::<(Order,), u8>("write");
            })
        };
        let there = store(&["bids.write", "asks.write"]);
        check(&store(&["bids.write", "asks.write"]), &there, None);
        let here = store(&["asks.write", "bids.write"]);
        check(
            &here,
            &there,
            Some(&["collections `asks`", "collections `bids`"]),
        );
        assert!(there.commands.is_empty());
        // A set has the same state as a vector.
        let other = types::<(u8, u8)>(|i| {
            i.collections(&["bids.write", "asks.write"]);
            i.command::<swapped::Pair, u8>("bids.write");
        });
        check(&other, &there, Some(&["`Pair`"]));
    }

    #[test]
    fn damaged_and_later_files_are_errors() {
        assert!(StoredTypes::decode(&[]).is_err());
        assert!(
            StoredTypes::decode(&[FORMAT + 1])
                .unwrap_err()
                .contains("format 2")
        );
        assert!(StoredTypes::decode(&[FORMAT, 9]).is_err());
    }
}
