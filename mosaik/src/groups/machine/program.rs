//! Runtime information about the local program of a group.

use std::{
    any::TypeId,
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

use super::{
    Application, StoredTypes,
    interface::{Interface, InterfaceError},
};
use crate::{
    declare::{TypeCache, once},
    groups::{api::error::Refusal, proto::versions::Announced},
    wire::Rules,
};

/// The methods, encoding rules and stored types of the local program.
#[derive(Debug, Default)]
pub(crate) struct Program {
    /// Whether commands are identified by name. If so, members may support different sets of
    /// commands.
    named: bool,
    announced: Arc<Announced>,
    names: BTreeMap<u64, &'static str>,
    rules: Arc<Rules>,
    stored: Arc<StoredTypes>,
    fingerprints: [[u8; 32]; 2],
}

impl Program {
    /// Returns the program of an application, and the fingerprint that must match on all members.
    ///
    /// # Errors
    /// Fails if the application's interface is invalid.
    pub(crate) fn of<M: Application>() -> Result<(Self, [u8; 32]), InterfaceError> {
        static TRACED: LazyLock<TypeCache<Interface>> = LazyLock::new(TypeCache::default);
        let interface = once(&TRACED, TypeId::of::<M>(), M::interface);
        Self::new(M::NAMED, &interface)
    }

    fn new(named: bool, interface: &Interface) -> Result<(Self, [u8; 32]), InterfaceError> {
        let fingerprint = interface.fingerprint()?;
        let program = Self {
            named,
            announced: Arc::new(interface.announced()?),
            names: interface.names(),
            rules: interface.rules().clone(),
            stored: interface.stored().clone(),
            fingerprints: interface.fingerprints(),
        };
        Ok((program, fingerprint))
    }

    pub(crate) fn rules(&self) -> &Arc<Rules> {
        &self.rules
    }

    pub(crate) fn stored(&self) -> &Arc<StoredTypes> {
        &self.stored
    }

    /// Whether `fingerprint` matches this program, built with or without overflow checks.
    pub(crate) fn has_fingerprint(&self, fingerprint: &[u8; 32]) -> bool {
        self.fingerprints.contains(fingerprint)
    }

    /// Whether commands are identified by name.
    pub(crate) fn is_named(&self) -> bool {
        self.named
    }

    /// The methods that this member announces to other members.
    pub(crate) fn announced(&self) -> &Arc<Announced> {
        &self.announced
    }

    /// Checks that the methods which both programs know have the same signatures.
    ///
    /// # Errors
    /// Names a method whose signatures differ.
    pub(crate) fn compare(&self, other: &Announced) -> Result<(), Refusal> {
        match self.announced.contradicts(other) {
            None => Ok(()),
            Some(number) => Err(Refusal::Signature {
                method: self.name(number),
            }),
        }
    }

    /// Returns the name of a method, or its number in hex if the method is unknown.
    pub(crate) fn name(&self, number: u64) -> String {
        match self.names.get(&number) {
            Some(name) => (*name).into(),
            None => format!("{number:016x}"),
        }
    }

    /// If `announced` equals this program's methods, makes both share one allocation. A thousand
    /// identical announcements are then stored once.
    pub(crate) fn share(&self, announced: &mut Arc<Announced>) {
        if *announced == self.announced {
            *announced = self.announced.clone();
        }
    }
}
