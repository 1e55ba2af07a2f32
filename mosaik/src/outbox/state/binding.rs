//! Ties a declared field to the running command.
//!
//! A binding is not stored, and holds for one command. So a copy of a field in another place is unbound on all replicas alike.

use std::any::Any;

use mosaik_base::error_text::ErrorText;

use crate::groups::{
    Ctx,
    layer::{Setting, SettingId},
};

/// A field of a state that has one of the attributes.
pub(crate) trait Bound {
    fn binding(&mut self) -> &mut Binding;
}

/// The declaration of a field.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Label {
    pub(crate) name: &'static str,
    pub(crate) setting: SettingId,
    /// Set for an outbox that delivers to a group or a topic.
    pub(crate) check: Option<CheckMessage>,
}

/// Says why the receiver of an outbox could never take a message.
pub(crate) type CheckMessage = fn(&dyn Any) -> Result<(), ErrorText>;

impl Label {
    /// The field's setting, from the switch that brings the field.
    pub(crate) fn in_effect(self, ctx: &Ctx) -> Option<&Setting> {
        ctx.settings()?.get(self.setting)
    }
}

/// The place of a command, and the field's label.
pub(crate) type Binding = Unstored<Option<((u64, u32, u32), Label)>>;

impl Binding {
    pub(crate) fn bind(&mut self, ctx: &Ctx, label: Label) {
        self.0 = Some((ctx.place(), label));
    }

    pub(crate) fn label(&self, ctx: &Ctx) -> Option<Label> {
        self.0
            .and_then(|(place, label)| (place == ctx.place()).then_some(label))
    }
}

/// A value that is not replicated. Comparisons and `Debug` ignore it, because a command may use them.
#[derive(Clone, Default)]
pub(crate) struct Unstored<T>(pub(crate) T);

impl<T> PartialEq for Unstored<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> Eq for Unstored<T> {}

impl<T> std::fmt::Debug for Unstored<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("..")
    }
}
