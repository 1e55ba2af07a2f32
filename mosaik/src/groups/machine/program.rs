//! What a group knows of the program that it runs here.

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
    declare::{Known, once},
    groups::{api::error::Refusal, proto::versions::Announced},
    wire::Rules,
};

/// What a group knows of the program that it runs here.
#[derive(Debug, Default)]
pub(crate) struct Program {
    /// Whether its commands travel by name, so that it may know others than the programs of other members.
    named: bool,
    announced: Arc<Announced>,
    names: BTreeMap<u64, &'static str>,
    rules: Arc<Rules>,
    stored: Arc<StoredTypes>,
    fingerprints: [[u8; 32]; 2],
}

impl Program {
    /// The program of an application, and the digest of what all members must have alike.
    ///
    /// # Errors
    /// When it cannot be compared with others.
    pub(crate) fn of<M: Application>() -> Result<(Self, [u8; 32]), InterfaceError> {
        static TRACED: LazyLock<Known<Interface>> = LazyLock::new(Known::default);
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

    /// How values of the application's types are written.
    pub(crate) fn rules(&self) -> &Arc<Rules> {
        &self.rules
    }

    /// The types of the values that it keeps on a disk.
    pub(crate) fn stored(&self) -> &Arc<StoredTypes> {
        &self.stored
    }

    /// Whether a fingerprint is that of this program, built as it is or otherwise.
    pub(crate) fn has_fingerprint(&self, fingerprint: &[u8; 32]) -> bool {
        self.fingerprints.contains(fingerprint)
    }

    /// Whether its commands travel by name.
    pub(crate) fn is_named(&self) -> bool {
        self.named
    }

    /// What it tells other members that it knows.
    pub(crate) fn announced(&self) -> &Arc<Announced> {
        &self.announced
    }

    /// Compares what another program knows with what this one does: what both know takes and returns the same types.
    ///
    /// # Errors
    /// What does not.
    pub(crate) fn compare(&self, other: &Announced) -> Result<(), Refusal> {
        match self.announced.contradicts(other) {
            None => Ok(()),
            Some(number) => Err(Refusal::Signature {
                method: self.name(number),
            }),
        }
    }

    /// What a command or query is called; its number, if it is none of this program.
    pub(crate) fn name(&self, number: u64) -> String {
        match self.names.get(&number) {
            Some(name) => (*name).into(),
            None => format!("{number:016x}"),
        }
    }

    /// Takes `announced` for this program's own if it is the same, so that what a thousand members say is kept once.
    pub(crate) fn share(&self, announced: &mut Arc<Announced>) {
        if *announced == self.announced {
            *announced = self.announced.clone();
        }
    }
}
