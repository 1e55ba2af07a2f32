//! Parses `#[collection]`, which ties a field to a collection that is already stored.

use syn::{Attribute, LitStr, Meta, meta::ParseNestedMeta};

use crate::common::arguments::{Names, without_bare_texts};

/// The options of one field.
#[derive(Default)]
pub(super) struct Slot {
    /// The stored name. It is empty for a collection that once stood alone.
    pub(super) name: Option<String>,
    pub(super) is_retired: bool,
}

impl Slot {
    pub(super) fn parse(attributes: &[Attribute], errors: &mut Vec<syn::Error>) -> Self {
        let mut slot = Self::default();
        let names = Names {
            valid: &["name", "retired"],
            ..Names::default()
        };
        for mut attribute in attributes
            .iter()
            .filter(|attribute| is_attribute(attribute))
            .cloned()
        {
            if let Meta::List(list) = &mut attribute.meta {
                list.tokens = without_bare_texts(list.tokens.clone(), names, errors);
            }
            errors.extend(attribute.parse_nested_meta(|meta| slot.set(&meta)).err());
        }
        slot
    }

    fn set(&mut self, option: &ParseNestedMeta<'_>) -> syn::Result<()> {
        if option.path.is_ident("retired") && !self.is_retired {
            self.is_retired = true;
        } else if option.path.is_ident("name") && self.name.is_none() {
            let literal: LitStr = option.value()?.parse()?;
            let name = literal.value();
            if !name.chars().all(|c| c.is_alphanumeric() || c == '_') {
                let message = "give the name that the field had first, as in `name = \"orders\"`";
                return Err(syn::Error::new(literal.span(), message));
            }
            self.name = Some(name);
        } else {
            return Err(option.error("the valid options are `name` and `retired`, each once"));
        }
        Ok(())
    }
}

pub(super) fn is_attribute(attribute: &Attribute) -> bool {
    attribute.path().is_ident("collection")
}
