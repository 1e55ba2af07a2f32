//! Parses and validates the fields of the struct.

use proc_macro2::Span;
use quote::ToTokens;
use syn::{
    Attribute, Fields, FieldsNamed, FieldsUnnamed, Ident, Item, LitStr, Type, Visibility,
    ext::IdentExt, spanned::Spanned,
};

use super::{
    literal,
    slot::{self, Slot},
};
use crate::{common::item::Declared, group::fields::is_attribute};

pub(super) enum Shape {
    /// Named fields, each of which is a collection.
    Named(Vec<Field>),
    /// One unnamed collection.
    Newtype(Box<Field>),
}

/// A field that holds a collection.
pub(super) struct Field {
    pub(super) name: Ident,
    pub(super) visibility: Visibility,
    /// The `doc` and `deprecated` attributes.
    pub(super) attributes: Vec<Attribute>,
    pub(super) ty: Type,
    /// The name of the command that writes to this collection.
    command: LitStr,
    pub(super) is_retired: bool,
}

impl Field {
    /// Hides the field in the handles, so that the program cannot use the collection.
    fn retire(&mut self, index: usize) {
        self.name = Ident::new(&format!("__retired_{index}"), Span::call_site());
        self.visibility = Visibility::Inherited;
        self.is_retired = true;
    }

    pub(super) fn command(&self) -> &LitStr {
        &self.command
    }
}

impl Shape {
    pub(super) fn fields(&self) -> &[Field] {
        match self {
            Self::Named(fields) => fields,
            Self::Newtype(field) => std::slice::from_ref(field),
        }
    }
}

/// Parses the fields of the declared item.
///
/// # Errors
/// Fails if the item is not a struct of collections.
pub(super) fn of(declared: &Declared) -> Result<Shape, Vec<syn::Error>> {
    let Item::Struct(item) = &declared.item else {
        let Item::Enum(item) = &declared.item else {
            return Err(Vec::new());
        };
        let message = "`#[replicated]` needs a struct, with one collection in each field";
        return Err(vec![syn::Error::new(item.enum_token.span(), message)]);
    };
    match &item.fields {
        Fields::Named(fields) if !fields.named.is_empty() => named(fields),
        Fields::Unnamed(fields) if fields.unnamed.len() == 1 => newtype(declared, fields),
        Fields::Unnamed(fields) if fields.unnamed.len() > 1 => Err(vec![syn::Error::new_spanned(
            &fields.unnamed[1],
            "use named fields, because members identify collections by name: a tuple struct can hold only one",
        )]),
        _ => Err(vec![syn::Error::new(
            declared.ident.span(),
            "there is nothing to replicate: add a field, as in `orders: Map<u64, Order>`",
        )]),
    }
}

fn named(fields: &FieldsNamed) -> Result<Shape, Vec<syn::Error>> {
    let mut errors = Vec::new();
    let mut named = Vec::<Field>::new();
    for field in &fields.named {
        errors.extend(attributes(&field.attrs));
        errors.extend(check_collection_type(&field.ty));
        let Some(name) = &field.ident else {
            continue;
        };
        let text = name.unraw().to_string();
        if text.starts_with("__") {
            let message = "names that begin with `__` are reserved for generated code";
            errors.push(syn::Error::new(name.span(), message));
        }
        let slot = Slot::parse(&field.attrs, &mut errors);
        let stored = slot.name.unwrap_or(text);
        let command = match stored.is_empty() {
            true => "write".to_owned(),
            false => format!("{stored}.write"),
        };
        if named
            .iter()
            .any(|earlier| earlier.command.value() == command)
        {
            let message = format!(
                "an earlier collection is stored as `{stored}`: give this one another name with `#[collection(name = \"...\")]`"
            );
            errors.push(syn::Error::new(name.span(), message));
        }
        let mut parsed = Field {
            name: name.clone(),
            visibility: field.vis.clone(),
            attributes: kept(&field.attrs),
            ty: field.ty.clone(),
            command: literal(&command, name),
            is_retired: false,
        };
        if slot.is_retired {
            parsed.retire(named.len());
        }
        named.push(parsed);
    }
    if errors.is_empty() {
        Ok(Shape::Named(named))
    } else {
        Err(errors)
    }
}

fn newtype(declared: &Declared, fields: &FieldsUnnamed) -> Result<Shape, Vec<syn::Error>> {
    let field = &fields.unnamed[0];
    let mut errors = attributes(&field.attrs);
    errors.extend(check_collection_type(&field.ty));
    if let Some(attribute) = field
        .attrs
        .iter()
        .find(|attribute| slot::is_attribute(attribute))
    {
        let message = "`#[collection]` needs a named field";
        errors.push(syn::Error::new_spanned(attribute, message));
    }
    if !errors.is_empty() {
        return Err(errors);
    }
    let name = &declared.ident;
    Ok(Shape::Newtype(Box::new(Field {
        name: name.clone(),
        visibility: field.vis.clone(),
        attributes: Vec::new(),
        ty: field.ty.clone(),
        command: literal("write", name),
        is_retired: false,
    })))
}

/// Returns an error for each unsupported attribute of a field.
fn attributes(attributes: &[Attribute]) -> Vec<syn::Error> {
    let wrong = attributes.iter().filter_map(|attribute| {
        let message = match attribute.path().to_token_stream().to_string().as_str() {
            "cfg" | "cfg_attr" => {
                "a collection cannot depend on `cfg`: all nodes must hold the same collections"
            }
            "serde" => {
                "mosaik encodes collections itself, so `serde` attributes have no effect here"
            }
            _ if is_attribute(attribute) => "a store has no commands of its own: this attribute belongs in the state of a `#[mosaik::group]`",
            _ => return None,
        };
        Some(syn::Error::new_spanned(attribute, message))
    });
    wrong.collect()
}

/// Types from std that a user may write by mistake, each with the collection to use instead.
const INSTEAD: [(&[&str], &str); 8] = [
    (&["HashMap"], "Map"),
    (&["BTreeMap"], "SortedMap"),
    (&["HashSet", "BTreeSet"], "Set"),
    (&["VecDeque", "LinkedList"], "Vec"),
    (&["BinaryHeap"], "PriorityQueue"),
    (
        &[
            "AtomicU8",
            "AtomicU16",
            "AtomicU32",
            "AtomicU64",
            "AtomicUsize",
            "AtomicI8",
            "AtomicI16",
            "AtomicI32",
            "AtomicI64",
            "AtomicIsize",
        ],
        "Counter",
    ),
    (&["OnceLock", "OnceCell", "LazyLock"], "Once"),
    (
        &[
            "bool", "char", "String", "Option", "Mutex", "RwLock", "RefCell", "u8", "u16", "u32",
            "u64", "u128", "usize", "i8", "i16", "i32", "i64", "i128", "isize", "f32", "f64",
        ],
        "Cell",
    ),
];

/// Returns an error if the type is clearly not a collection. The compiler checks all other types.
fn check_collection_type(ty: &Type) -> Option<syn::Error> {
    let Type::Path(path) = ty else {
        return None;
    };
    let name = path.path.segments.last()?.ident.to_string();
    let known = |(names, _): &&(&[&str], &str)| names.contains(&name.as_str());
    let (_, instead) = INSTEAD.iter().find(known)?;
    let message = format!(
        "a `{name}` is not a replicated collection: use a `{instead}` from `mosaik::collections`"
    );
    Some(syn::Error::new_spanned(ty, message))
}

/// Returns the attributes that are copied to the fields of the handles.
fn kept(attributes: &[Attribute]) -> Vec<Attribute> {
    let kept = |attribute: &&Attribute| {
        let path = attribute.path();
        path.is_ident("doc") || path.is_ident("deprecated")
    };
    attributes.iter().filter(kept).cloned().collect()
}
