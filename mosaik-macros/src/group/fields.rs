//! `#[outbox]`, `#[inbox]` and `#[remember]` on the fields of a state.

use proc_macro2::{TokenStream, TokenTree};
use quote::{ToTokens, quote, quote_spanned};
use syn::{
    Attribute, Ident, Item, LitStr, Meta, Path, Token, Type, ext::IdentExt as _,
    parse::ParseStream, parse_quote, spanned::Spanned as _,
};

use super::variable;
use crate::common::{
    arguments::{self, Names, value},
    checks,
    item::Declared,
    literal,
};

/// The default limit of an outbox's messages, and of a table's keys.
const LIMIT: u64 = 1_000_000;
/// The default time for one call of an effect, in milliseconds.
const TIMEOUT: u64 = 60_000;
/// The options that only an effect has.
const OF_EFFECTS: [&str; 4] = ["then", "batch", "concurrency", "timeout"];

/// A field with one of the attributes.
pub(super) struct Field {
    ident: Ident,
    ty: Type,
    /// The `cfg` attributes.
    conditions: Vec<Attribute>,
    /// The name that serde writes, followed by the aliases.
    stored: Vec<String>,
    attribute: Attribute,
    /// `None` after an error.
    role: Option<Role>,
}

enum Role {
    Link {
        receiver: Path,
        command: Ident,
        limit: u64,
    },
    Effect(Path, Options),
    Inbox,
    Table {
        millis: u64,
        limit: u64,
    },
}

#[derive(Default)]
struct Options {
    then: Option<Path>,
    batch: Option<u64>,
    concurrency: Option<u64>,
    timeout: Option<u64>,
    limit: Option<u64>,
}

pub(crate) fn is_attribute(attribute: &Attribute) -> bool {
    ["outbox", "inbox", "remember"]
        .iter()
        .any(|it| attribute.path().is_ident(it))
}

/// Returns the declared fields, and replaces their attributes with `#[serde(default)]`.
pub(super) fn take(
    declared: &mut Declared,
    derives_serde: bool,
    errors: &mut Vec<syn::Error>,
) -> Vec<Field> {
    let (mut found, is_generic) = (Vec::<Field>::new(), declared.is_generic());
    if let Item::Struct(item) = &mut declared.item
        && !is_generic
    {
        for field in &mut item.fields {
            let Some(ident) = field.ident.clone() else {
                break;
            };
            let own: Vec<_> = field.attrs.extract_if(.., |it| is_attribute(it)).collect();
            let Some(attribute) = own.first().cloned() else {
                continue;
            };
            let serde = serde_options(&field.attrs);
            let role = match (own.get(1), serde.iter().find(|(name, _)| name == "skip")) {
                (Some(second), _) => refuse(
                    second,
                    "a field takes only one `#[outbox]`, `#[inbox]` or `#[remember]`",
                ),
                (_, Some((skip, _))) => {
                    refuse(skip, "this field must be in each snapshot: remove `skip`")
                }
                _ if attribute.path().is_ident("inbox")
                    && found.iter().any(|it| it.is("inbox")) =>
                {
                    errors.push(syn::Error::new_spanned(
                        attribute,
                        "one inbox serves all senders and commands: remove this field",
                    ));
                    continue;
                }
                _ => parse(&attribute),
            };
            if derives_serde && !serde.iter().any(|(name, _)| name == "default") {
                field.attrs.push(parse_quote!(#[serde(default)]));
            }
            found.push(Field {
                stored: stored_names(&ident, &serde),
                ident,
                ty: field.ty.clone(),
                conditions: field
                    .attrs
                    .iter()
                    .filter(|it| it.path().is_ident("cfg"))
                    .cloned()
                    .collect(),
                role: role.map_err(|error| errors.push(error)).ok(),
                attribute,
            });
        }
    }
    let misplaced = declared
        .field_attributes()
        .into_iter()
        .filter(|it| is_attribute(it));
    let text = "this attribute belongs on a named field of a struct without generic parameters";
    errors.extend(misplaced.map(|it| syn::Error::new_spanned(it, text)));
    declared.strip(is_attribute);
    found
}

fn refuse<T>(at: impl ToTokens, text: &str) -> syn::Result<T> {
    Err(syn::Error::new_spanned(at, text))
}

/// The options in the serde attributes, each with its string.
fn serde_options(attributes: &[Attribute]) -> Vec<(Ident, Option<String>)> {
    let lists = attributes.iter().filter(|it| it.path().is_ident("serde"));
    let mut options = Vec::new();
    for token in lists
        .filter_map(|it| it.meta.require_list().ok())
        .flat_map(|it| it.tokens.clone())
    {
        match (token, options.last_mut()) {
            (TokenTree::Ident(name), _) => options.push((name, None)),
            (token @ TokenTree::Literal(_), Some((_, text))) => {
                *text = syn::parse2::<LitStr>(token.into())
                    .ok()
                    .map(|it| it.value())
            }
            _ => {}
        }
    }
    options
}

/// The names are in snake case, because an alias is spelled as `rename_all` has written the old name.
fn stored_names(ident: &Ident, serde: &[(Ident, Option<String>)]) -> Vec<String> {
    let texts = |option: &'static str| {
        serde
            .iter()
            .filter(move |(name, _)| name == option)
            .filter_map(|(_, text)| text.clone())
    };
    let name = texts("rename")
        .next()
        .unwrap_or_else(|| ident.unraw().to_string());
    let snake = |name: String| {
        let (mut text, mut last) = (String::new(), '_');
        for letter in name.chars() {
            text.extend((letter.is_uppercase() && last.is_lowercase()).then_some('_'));
            text.push(if letter.is_alphanumeric() {
                letter.to_ascii_lowercase()
            } else {
                '_'
            });
            last = letter;
        }
        text
    };
    [name]
        .into_iter()
        .chain(texts("alias"))
        .map(snake)
        .collect()
}

fn parse(attribute: &Attribute) -> syn::Result<Role> {
    let is = |name| attribute.path().is_ident(name);
    match &attribute.meta {
        Meta::Path(_) if is("inbox") => Ok(Role::Inbox),
        meta if is("inbox") => refuse(meta, "`#[inbox]` takes no arguments"),
        Meta::List(list) if is("remember") && !list.tokens.is_empty() => {
            list.parse_args_with(table)
        }
        meta if is("remember") => refuse(
            meta,
            "say how long a key is kept, as in `#[remember(\"24h\")]`",
        ),
        Meta::List(list) => outbox(&attribute.meta, list.tokens.clone()),
        meta => outbox(meta, TokenStream::new()),
    }
}

fn table(input: ParseStream<'_>) -> syn::Result<Role> {
    let (millis, mut limit) = (literal::duration(&literal::time(input)?)?, LIMIT);
    if !input.is_empty() {
        input.parse::<Token![,]>()?;
    }
    let names = Names {
        valid: &["limit"],
        ..Names::default()
    };
    let errors = arguments::parse(input.parse()?, names, |_, meta| {
        limit = literal::count(&literal::number(value(meta)?)?, 1)?;
        Ok(())
    });
    errors
        .into_iter()
        .next()
        .map_or(Ok(Role::Table { millis, limit }), Err)
}

fn outbox(whole: &Meta, args: TokenStream) -> syn::Result<Role> {
    const FORMS: &str = "an outbox has either `to = Group::command` or `run = function`";
    let (mut to, mut run, mut options, mut of_effects) =
        (None::<Path>, None, Options::default(), None);
    let names = Names {
        valid: &[
            "to",
            "run",
            "then",
            "batch",
            "concurrency",
            "timeout",
            "limit",
        ],
        ..Names::default()
    };
    let errors = arguments::parse(args, names, |name, meta| {
        let input = value(meta)?;
        let count = || literal::count(&literal::number(input)?, 1).map(Some);
        let path = || {
            input.parse().map(Some).map_err(|it| {
                syn::Error::new(it.span(), "expected the path of a function, without quotes")
            })
        };
        match name {
            "to" | "run" if to.is_some() || run.is_some() => return refuse(&meta.path, FORMS),
            "to" => to = path()?,
            "run" => run = path()?,
            "then" => options.then = path()?,
            "batch" => options.batch = count()?,
            "concurrency" => options.concurrency = count()?,
            "limit" => options.limit = count()?,
            _ => options.timeout = Some(literal::duration(&literal::time(input)?)?),
        }
        if OF_EFFECTS.contains(&name) {
            of_effects.get_or_insert(meta.path.clone());
        }
        Ok(())
    });
    errors.into_iter().next().map_or(Ok(()), Err)?;
    let Some(to) = to else {
        return run.map_or_else(
            || refuse(whole, FORMS),
            |run| Ok(Role::Effect(run, options)),
        );
    };
    if let Some(option) = of_effects {
        return refuse(option, "only an outbox with `run` has this option");
    }
    let (colon, segments) = (to.leading_colon, Vec::from_iter(&to.segments));
    match segments.split_last() {
        Some((last, group @ [_, ..])) => Ok(Role::Link {
            receiver: parse_quote!(#colon #(#group)::*),
            command: last.ident.clone(),
            limit: options.limit.unwrap_or(LIMIT),
        }),
        _ => refuse(
            &to,
            "name the group and its command, as in `to = Accounts::settle`",
        ),
    }
}

/// The name of the command that delivers messages to a `#[command(inbox)]`.
pub(super) fn delivery(command: &Ident) -> String {
    format!("{}.deliver", command.unraw())
}

/// Generates `DeclaredGroup::declared_layer`, and the markers that the commands check.
pub(super) fn expand(
    fields: &[Field],
    state: &Ident,
    private: &TokenStream,
) -> Option<(TokenStream, TokenStream)> {
    fields.first()?;
    let all = variable("declaration");
    let statements = fields.iter().filter_map(|it| it.statement(&all, private));
    let method = quote! {
        #[allow(deprecated, clippy::all, clippy::pedantic)]
        fn declared_layer() -> ::core::option::Option<&'static dyn #private::Layer> {
            static __LAYER: ::std::sync::OnceLock<::std::boxed::Box<dyn #private::Layer>> = ::std::sync::OnceLock::new();
            ::core::option::Option::Some(&**__LAYER.get_or_init(|| {
                #private::outbox::Declaration::<Self>::build(|#all| { #(#statements)* })
            }))
        }
    };
    let markers = fields.iter().filter(|it| !it.is("outbox")).map(|field| {
        let (conditions, ty, name) = (&field.conditions, &field.ty, field.ident.unraw().to_string());
        let marker = match field.is("inbox") {
            true => quote!(HasInbox),
            false => quote!(Remembers<#ty, { #private::number(#name) }>),
        };
        quote!(#(#conditions)* #[diagnostic::do_not_recommend] impl #private::outbox::#marker for #state {})
    });
    Some((method, markers.collect()))
}

impl Field {
    fn is(&self, attribute: &str) -> bool {
        self.attribute.path().is_ident(attribute)
    }

    fn statement(&self, all: &Ident, private: &TokenStream) -> Option<TokenStream> {
        let Self {
            ident,
            ty,
            conditions,
            stored,
            ..
        } = self;
        let (name, state) = (ident.unraw().to_string(), variable("state"));
        let access = checks::located(
            ty.span(),
            quote! {
                #private::outbox::Access::<Self, #ty> {
                    name: #name,
                    stored: &[#(#stored),*],
                    get: |#state| &#state.#ident,
                    get_mut: |#state| &mut #state.#ident,
                }
            },
        );
        let call = match self.role.as_ref()? {
            Role::Inbox => quote!(inbox(#access)),
            Role::Table { millis, limit } => quote!(table(#access, #millis, #limit)),
            Role::Link {
                receiver,
                command,
                limit,
            } => {
                let (name, limit) = (delivery(command), *limit as usize);
                quote_spanned!(command.span()=> link::<#receiver, _, { #private::number(#name) }>(#access, #limit))
            }
            Role::Effect(run, options) => options.effect(run, &access, private),
        };
        Some(quote!(#(#conditions)* #all.#call;))
    }
}

impl Options {
    fn effect(&self, run: &Path, access: &TokenStream, private: &TokenStream) -> TokenStream {
        let [batch, concurrency] =
            [self.batch, self.concurrency].map(|it| it.unwrap_or(1) as usize);
        let (timeout, limit) = (
            self.timeout.unwrap_or(TIMEOUT),
            self.limit.unwrap_or(LIMIT) as usize,
        );
        let form = match (self.batch, &self.then) {
            (None, _) => quote!(single),
            (Some(_), None) => quote!(batch),
            (Some(_), Some(_)) => quote!(batch_with_outputs),
        };
        let run = checks::located(run.span(), quote!(#private::outbox::Run::#form(#run)));
        let arguments = quote! {
            #access, #limit, #private::outbox::Pace { batch: #batch, concurrency: #concurrency, timeout: #timeout }, #run
        };
        match self
            .then
            .as_ref()
            .and_then(|it| Some((it, it.segments.last()?)))
        {
            Some((then, last)) => {
                let name = format!("{}.then", last.ident.unraw());
                quote!(effect_then(#arguments, #name, #then))
            }
            None => quote!(effect(#arguments)),
        }
    }
}
