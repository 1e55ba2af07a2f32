//! Finds the group that an outbox delivers to.

use std::{any::TypeId, fmt};

use mosaik_base::id::keyed::directory_name;

use crate::{
    groups::{Application, DeclaredGroup, GroupBuilder, Groups, Options, Resources},
    outbox::fields::Connect,
};

type Configure<R> = dyn Fn(&str, GroupBuilder<R>) -> GroupBuilder<R> + Send + Sync;

/// A [resource](crate::Builder::resource) that tells a node's outboxes how to reach the group of type `R`.
///
/// Without it, an outbox uses the receiver's declared name. It uses the options of this node's member of that group, or else the
/// declared options. Give the resource to each writer of the sender if the receiver gets its name, key or tickets at run time.
///
/// Even `to = Self::command` goes by the declared name. So without this resource, a group that you have
/// joined under another name with `named` doesn't receive its own messages.
pub struct Destination<R>(Box<Configure<R>>);

impl<R> Destination<R> {
    /// `configure` takes the name of the sending group and the receiver's builder. It must give the same name on each node.
    pub fn new(
        configure: impl Fn(&str, GroupBuilder<R>) -> GroupBuilder<R> + Send + Sync + 'static,
    ) -> Self {
        Self(Box::new(configure))
    }
}

impl<R> fmt::Debug for Destination<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Destination").finish_non_exhaustive()
    }
}

pub(super) fn locate<R: Application + DeclaredGroup>(
    groups: &Groups,
    resources: &Resources,
    sender: &str,
) -> (String, Options, Connect) {
    let mut builder = groups.declared::<R>();
    let joined = match R::IS_KEYED {
        true => directory_name(&builder.name),
        false => builder.name.clone(),
    };
    if resources.has(TypeId::of::<Destination<R>>()) {
        builder = resources.declared::<Destination<R>>().0(sender, builder);
    } else if let Some(options) = groups.joined_options(&joined) {
        builder.options = options;
        builder.options.is_placed.0 = R::IS_KEYED;
    }
    (
        builder.name.clone(),
        builder.options.clone(),
        Box::new(|name| builder.named(name).connect().caller()),
    )
}
