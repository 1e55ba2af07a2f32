//! Replaces `Self` with the state type, because `Self` means another type in generated code.

use syn::{Type, visit_mut::VisitMut as _};

use super::method::Method;
use crate::common::replace_self::ReplaceSelf;

/// Replaces `Self` in the argument types and the return type.
pub(super) fn in_method(method: &mut Method, own: &Type) {
    let mut replace = ReplaceSelf(own);
    for argument in &mut method.arguments {
        replace.visit_type_mut(&mut argument.ty);
        if let Some(borrowed) = &mut argument.borrowed {
            replace.visit_type_mut(borrowed);
        }
    }
    replace.visit_type_mut(&mut method.output);
}
