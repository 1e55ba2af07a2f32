//! Names the part of a type that needs a self-describing format, and the type to wrap.

/// Crates whose types only contain the types of a user.
const CONTAINERS: [&str; 5] = ["core", "alloc", "std", "mosaik", "mosaik_base"];

/// A member around the place at which a trace has failed.
pub(super) struct FailedMember {
    pub(super) rust_name: &'static str,
    /// The Rust name of the type that has the member.
    pub(super) owner: &'static str,
    pub(super) is_key: bool,
    /// The label of a named field.
    pub(super) label: Option<String>,
}

/// Describes the failure and its remedy. `path` begins with the innermost member.
pub(super) fn describe(path: &[FailedMember]) -> String {
    const NEED: &str = "needs a self-describing format";
    let named = || {
        path.iter()
            .map(|member| member.rust_name)
            .filter(|name| !is_derived(name))
    };
    // A user cannot edit the fields of another crate's type.
    let own_crate = path.iter().rev().find_map(|member| crate_of(member.owner));
    let field = path.iter().enumerate().find_map(|(depth, member)| {
        let label = member.label.as_ref()?;
        let is_own = own_crate.is_some() && crate_of(member.owner) == own_crate;
        is_own.then_some((label, member, &path[..depth]))
    });
    let (subject, wrapped) = match field {
        // The attribute `with` of a field would not take the wrapper.
        Some((label, member, _)) if is_derived(member.rust_name) => (label.as_str(), member.owner),
        Some((label, member, inner)) => (label.as_str(), innermost(member.rust_name, inner)),
        None => {
            let outermost = named().rfind(|name| crate_of(name).is_some());
            ("it", outermost.or(named().next()).unwrap_or("T"))
        }
    };
    let alternative = match crate_of(wrapped) {
        Some("rust_decimal") => {
            "put `#[serde(with = \"rust_decimal::serde::str\")]` on a field whose type is just `Decimal`"
        }
        _ => "wrap a type around it in that way",
    };
    let wrapped = without_paths(wrapped);
    format!(
        "{subject} {NEED}; write `mosaik::json::Json<{wrapped}>` in place of `{wrapped}`, or {alternative}"
    )
}

/// The smallest part of a field's type that can be wrapped, such as the `Decimal` of a `BTreeMap<String, Decimal>`.
///
/// Wrapping the whole map would make each access parse all of it. `inner` has the failed members inside the field.
fn innermost(field: &'static str, inner: &[FailedMember]) -> &'static str {
    let mut wrapped = field;
    for member in inner.iter().rev() {
        let container = member.owner.split('<').next().unwrap_or_default();
        // A `Json` can be neither hashed nor ordered.
        let is_key = member.is_key || container.ends_with("Set") || container.ends_with("Heap");
        // A type that the field doesn't spell out belongs to another crate's type.
        if is_key || member.label.is_some() || !wrapped.contains(member.rust_name) {
            break;
        }
        wrapped = member.rust_name;
    }
    let content = wrapped.strip_prefix("core::option::Option<");
    content
        .and_then(|rest| rest.strip_suffix('>'))
        .unwrap_or(wrapped)
}

/// Whether serde's derive has made the type.
fn is_derived(rust_name: &str) -> bool {
    rust_name.contains("::__")
}

/// Returns `None` for tuples, arrays and other containers.
fn crate_of(rust_name: &str) -> Option<&str> {
    let (name, _) = rust_name.split_once("::")?;
    (name.chars().all(is_in_name) && !CONTAINERS.contains(&name)).then_some(name)
}

fn without_paths(rust_name: &str) -> String {
    let paths =
        rust_name.split_inclusive(|letter: char| !is_in_name(letter) && !":{}".contains(letter));
    paths.filter_map(|path| path.rsplit("::").next()).collect()
}

fn is_in_name(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}
