//! The claims that a validator requires, in the forms that identity providers use.

use mosaik_base::error_text::{ErrorText, error_text};
use serde_json::Value;

/// A value that a claim must list.
#[derive(Clone, Debug)]
pub(super) enum Listed {
    Element { claim: String, value: Value },
    Scope(String),
}

impl Listed {
    /// Returns the reason if the claims do not list the value.
    pub(super) fn check(&self, claims: &Value) -> Result<(), ErrorText> {
        match self {
            Self::Element { claim, value } => match find(claims, claim) {
                Some(found) if elements(found).contains(value) => Ok(()),
                Some(_) => Err(error_text!("its claim `{claim}` does not contain {value}")),
                None => Err(error_text!("it has no claim `{claim}`")),
            },
            Self::Scope(scopes) => {
                let lacking = scopes.split(' ').find(|scope| !has_scope(claims, scope));
                lacking.map_or(Ok(()), |scope| {
                    Err(error_text!("it lacks the scope `{scope}`"))
                })
            }
        }
    }
}

/// Finds a claim by its name, or else by a JSON Pointer (RFC 6901).
pub(super) fn find<'a>(claims: &'a Value, name: &str) -> Option<&'a Value> {
    claims.get(name).or_else(|| claims.pointer(name))
}

/// The elements of an array. Any other value is its own only element.
pub(super) fn elements(claim: &Value) -> &[Value] {
    claim
        .as_array()
        .map_or(std::slice::from_ref(claim), Vec::as_slice)
}

/// No token has the empty scope, so a setting that is empty by mistake admits nobody.
fn has_scope(claims: &Value, scope: &str) -> bool {
    let is_in = |name| match &claims[name] {
        Value::String(words) => words.split(' ').any(|word| word == scope),
        other => elements(other).iter().any(|element| element == scope),
    };
    !scope.is_empty() && ["scope", "scp"].into_iter().any(is_in)
}
