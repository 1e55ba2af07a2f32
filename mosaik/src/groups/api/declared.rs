//! Builds a group from the type that declares it.

use std::{marker::PhantomData, ops::RangeInclusive, sync::LazyLock};

use mosaik_groups::{
    common::{error::Refusal, options::PerCheck},
    machine::{Application, Interface, Previous, layer::Layer},
};
use mosaik_net::declare::{self, Declaration, GroupDecl};

use super::handle::{GroupBuilder, Groups};
use crate::groups::Options;

/// A type with `#[mosaik::group]`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not declared as the state of a group",
    label = "not declared as a group",
    note = "put `#[mosaik::group]` on the struct too"
)]
pub trait DeclaredGroup: Sized + 'static {
    /// Whether the attribute has the option `per`.
    #[doc(hidden)]
    const IS_KEYED: bool = false;

    /// Stands for the type of the option `per`.
    #[doc(hidden)]
    const PER_CHECK: PerCheck = None;

    /// The value of the option `revision`.
    #[doc(hidden)]
    const DECLARED_REVISIONS: RangeInclusive<u32> = 1..=1;

    /// The declaration that the macro generated for this type.
    fn declaration() -> GroupDecl;

    /// The options given in the macro's attribute.
    fn options() -> Options;

    /// Adds the type that the attribute names as `event`.
    #[doc(hidden)]
    fn declare_event(_interface: &mut Interface) {}

    /// Passes the types of the state and of the event to `Interface::require_order`.
    #[doc(hidden)]
    fn require_order(_interface: &mut Interface) {}

    /// The layer for the fields with `#[outbox]`, `#[inbox]` and `#[remember]`.
    #[doc(hidden)]
    fn declared_layer() -> Option<&'static dyn Layer> {
        None
    }

    /// The type that the attribute names as `previous`.
    #[doc(hidden)]
    fn declared_previous() -> Option<Previous<Self>> {
        None
    }
}

/// The search for a `HashMap` or the like in the types of one group. The macro submits one for each group without parameters.
#[derive(Debug)]
pub struct OrderCheck {
    /// The declaration of the group.
    pub declaration: fn() -> GroupDecl,
    /// Passes the types of the state, the commands and the event to `Interface::require_order`.
    pub require_order: fn(&mut Interface),
}

inventory::collect!(OrderCheck);

impl OrderCheck {
    /// Searches all groups of this binary. Returns the name of the first that is refused, and the reason.
    pub(crate) fn first_refused() -> Option<(&'static str, String)> {
        static REFUSED: LazyLock<Option<(&str, String)>> = LazyLock::new(|| {
            let refused = inventory::iter::<OrderCheck>().filter_map(|check| {
                let fault = Interface::fault_of(check.require_order)?;
                Some(((check.declaration)().name, fault.to_string()))
            });
            // The linker's order differs between builds.
            refused.min()
        });
        REFUSED.clone()
    }
}

impl Groups {
    /// Returns a builder for the group that `M` declares, initialized with the declared options.
    ///
    /// Prefer the generated `M::group_builder(&network)`, which returns the same builder.
    pub fn declared<M: Application + DeclaredGroup>(&self) -> GroupBuilder<M> {
        self.register(M::declaration(), M::options, M::IS_KEYED)
            .cast()
    }

    fn register(
        &self,
        declaration: GroupDecl,
        options: fn() -> Options,
        is_placed: bool,
    ) -> GroupBuilder<()> {
        let name = declaration.name.to_owned();
        let registered = declare::register_instance(Declaration::Group(declaration));
        let refused = registered.err();
        let mut options = options();
        options.is_placed.0 = is_placed;
        GroupBuilder {
            groups: self.clone(),
            name,
            options,
            refused: refused.map(|conflict| Refusal::BadOptions(conflict.to_string())),
            machine: PhantomData,
        }
    }
}
