//! Recognizes the default names of declarations, which have the form `<package>/<type>`.
//!
//! A log stores its name and its types, but not whether the program chose that name. A program may also open groups under
//! names such as `rooms/Lobby` at run time, so the form alone doesn't make a name a default one.

use mosaik_base::id::TOPIC_PREFIX;

use super::{Declaration, declarations, registry::is_generic};

/// The name of a group, store or durable topic, if it has the form of a default name.
#[derive(Clone, Copy, Debug)]
pub struct DefaultName<'a> {
    /// The whole name, as a declaration has it.
    pub text: &'a str,
    package: &'a str,
    ident: &'a str,
    is_topic: bool,
    /// Known only for a declared name.
    is_store: bool,
}

/// The kind of declaration that has written a log, as far as the log's stored schema shows it.
#[derive(Clone, Debug)]
pub enum StoredState {
    /// The state is a type with this name.
    Named(String),
    /// The types of a store lack the name of its struct.
    Store,
}

impl<'a> DefaultName<'a> {
    /// Returns the name of this group, if a declaration in this binary has it by default.
    pub fn declared(group: &'a str) -> Option<Self> {
        let name = Self::parse(group)?;
        let has_it = |decl: &&Declaration| decl.name() == name.text && ident_of(decl) == name.ident;
        let is_store = matches!(declarations().iter().find(has_it)?, Declaration::Store(_));
        Some(Self { is_store, ..name })
    }

    /// Returns the name of this group, if no declaration in this binary has it.
    pub fn undeclared(group: &'a str) -> Option<Self> {
        let name = Self::parse(group)?;
        let has_it = |decl: &Declaration| decl.name() == name.text;
        (!declarations().iter().any(has_it)).then_some(name)
    }

    /// Whether the declaration that is now called `new` may have had this name. `state` is the type that was stored
    /// under this name, if known.
    pub fn may_precede(self, new: Self, state: Option<&StoredState>) -> bool {
        if self.package == new.package {
            // The registry lists an instance of a generic declaration only after its first use.
            return !(self.text.contains('<') && is_generic(self.ident));
        }
        // The package was renamed, unless the program has chosen this name.
        match state {
            _ if self.ident == new.ident => true,
            // Nothing shows whether the name of a topic or a store was chosen, so any of the same kind counts.
            _ if self.is_topic => new.is_topic,
            Some(StoredState::Store) => new.is_store,
            Some(StoredState::Named(name)) => name == self.ident,
            None => false,
        }
    }

    /// The option that gives a declaration this name. An instance of a generic type appends its arguments by itself.
    pub fn option(self) -> String {
        format!("`name = \"{}/{}\"`", self.package, self.ident)
    }

    fn parse(group: &'a str) -> Option<Self> {
        let text = group.strip_prefix(TOPIC_PREFIX).unwrap_or(group);
        let (package, ident) = without_arguments(text).split_once('/')?;
        let is_ident = ident.starts_with(char::is_uppercase)
            && ident.chars().all(|c| c.is_alphanumeric() || c == '_');
        is_ident.then_some(Self {
            text,
            package,
            ident,
            is_topic: group.starts_with(TOPIC_PREFIX),
            is_store: false,
        })
    }
}

fn ident_of(decl: &Declaration) -> &'static str {
    let path = without_arguments(decl.type_name());
    path.rsplit_once("::").map_or(path, |(_, ident)| ident)
}

fn without_arguments(name: &str) -> &str {
    name.split_once('<').map_or(name, |(base, _)| base)
}
