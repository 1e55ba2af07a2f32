//! Generates the server and the client of a service.
//!
//! Each call gets a struct of its arguments and a constant `Method`. Both are hidden in a `const _` block.
//! The methods of a client are `#[inline]`, so that a library compiles only the methods that it uses.

use proc_macro2::{Span, TokenStream, TokenTree};
use quote::{format_ident, quote};
use syn::{
    Generics, Ident, ItemTrait, ReturnType, TraitItem, ext::IdentExt as _, parse_quote,
    visit_mut::VisitMut,
};

use super::{
    Service,
    call::{Call, Parameter},
    options::{Options, Setting},
};
use crate::common::{
    checks, docs, fields,
    hints::{for_group_functions, hint},
};

/// The items beside the annotated item.
pub(super) fn service(service: &Service, options: &Options) -> TokenStream {
    let root = options.runtime.root();
    let vis = &service.vis;
    let client = service.named("Client");
    let all = service.named("All");
    let client_doc = format!(
        "Calls the service `{}`. Clones share their connections.",
        service.ident
    );
    let all_doc = format!("Calls every server of the service `{}`.", service.ident);
    let calls = service.calls.iter().enumerate();
    let declarations = (calls.clone()).map(|(at, call)| declaration(at, call, options));
    let on_one = calls.clone().map(|(at, call)| {
        let kind = if call.is_stream { "stream" } else { "call" };
        client_method(at, call, kind, options)
    });
    let on_all = calls
        .filter(|(_, call)| !call.is_stream)
        .map(|(at, call)| client_method(at, call, "all", options));
    let builders = builders(service, options);
    let helpers = helpers(service, &root);
    let metadata_helpers = metadata_helpers(service, &root);
    let entries = service
        .own
        .as_ref()
        .map(|own| entries(service, own, options));
    let with_metadata = [&client, &all].map(|handle| with_metadata(handle, &root));
    let hints = hints(service, options);
    let samples = options.samples.submission(&options.runtime);
    let listing = listing(service, options);
    let allowed = quote! {
        #[allow(dead_code, private_interfaces, clippy::too_many_arguments, clippy::used_underscore_binding)]
    };
    quote! {
        #[doc = #client_doc]
        #[derive(::core::clone::Clone, ::core::fmt::Debug)]
        #vis struct #client(#root::services::Client);

        #[doc = #all_doc]
        #[derive(::core::clone::Clone, ::core::fmt::Debug)]
        #[allow(dead_code)]
        #vis struct #all(#root::services::Client);

        const _: () = {
            #(#declarations)*
            #entries
            #hints
            #listing
            #samples
            #(#with_metadata)*

            #allowed
            impl #client {
                #builders
                #helpers
                #metadata_helpers
                #(#on_one)*
            }

            #allowed
            impl #all {
                #metadata_helpers
                #(#on_all)*
            }
        };
    }
}

/// The advice for calls of methods without `#[call]`, and for the functions of a group.
fn hints(service: &Service, options: &Options) -> TokenStream {
    let private = options.runtime.private();
    let generics = Generics::default();
    let mut all = TokenStream::new();
    let advice = quote!(#private::checks::MarkedAsCall);
    for name in &service.unmarked {
        all.extend(
            ["Client", "All"].map(|suffix| hint(&service.named(suffix), &generics, name, &advice)),
        );
    }
    if let Some(own) = &service.own {
        let advice = quote!(#private::checks::IsGroup);
        let lacking = ["join", "observe", "connect"];
        all.extend(for_group_functions(&lacking, own, &generics, &advice));
    }
    all
}

/// The trait keeps metadata within reach if one of the user's calls has the name of a method for metadata.
fn with_metadata(client: &Ident, root: &TokenStream) -> TokenStream {
    let [metadata, caller] = ["mosaik_metadata", "mosaik_caller"].map(local);
    quote! {
        impl #root::services::WithMetadata for #client {
            #[inline]
            fn __metadata(&self) -> &#root::services::Metadata {
                self.0.__metadata()
            }

            #[inline]
            fn __carrying(&self, #metadata: &#root::services::Metadata, #caller: ::core::option::Option<&#root::services::Caller>) -> Self {
                Self(self.0.__carrying(#metadata, #caller))
            }
        }
    }
}

/// The functions that the type of an `impl` block gains.
fn entries(service: &Service, own: &syn::Type, options: &Options) -> TokenStream {
    let root = options.runtime.root();
    let vis = &service.vis;
    let client = service.named("Client");
    let serving = serving(service, quote!(#vis), quote!(), &root);
    let private = options.runtime.private();
    let shared = checks::first(
        own,
        &quote!(#private::checks::Checked<(), { #private::checks::shared::<#own, false>() }>),
    );
    // If `cfg` removes all calls, nothing shares the value.
    let shared = service
        .calls
        .iter()
        .any(|call| call.cfgs().next().is_none())
        .then_some(shared);
    quote! {
        #shared
        #[allow(dead_code, private_interfaces)]
        impl #own {
            #serving

            /// Creates a client, which connects to the servers of this service in the background.
            ///
            /// Clones share their connections, so create one client and clone it.
            #vis fn client(network: &#root::Network) -> #client {
                #client::__builder(network).build()
            }
        }
    }
}

/// Makes the futures of a trait's calls `Send`, and adds the methods that start a server.
pub(super) fn extend_trait(declared: &mut ItemTrait, service: &Service, options: &Options) {
    for item in &mut declared.items {
        let TraitItem::Fn(method) = item else {
            continue;
        };
        if service
            .calls
            .iter()
            .all(|call| call.ident != method.sig.ident)
        {
            continue;
        }
        AddSend.visit_return_type_mut(&mut method.sig.output);
        if method.sig.asyncness.take().is_some() {
            let output = match &method.sig.output {
                ReturnType::Default => quote!(()),
                ReturnType::Type(_, ty) => quote!(#ty),
            };
            method.sig.output = parse_quote!(-> impl ::core::future::Future<Output = #output> + ::core::marker::Send);
            if let Some(body) = &mut method.default {
                *body = parse_quote!({ async move #body });
            }
        }
    }
    let serving = serving(
        service,
        quote!(#[allow(dead_code)]),
        quote!(where Self: ::core::marker::Sized),
        &options.runtime.root(),
    );
    declared.items.push(TraitItem::Verbatim(serving));
}

/// Adds `Send` to each `impl Stream`, also within a `Result`.
struct AddSend;

impl VisitMut for AddSend {
    fn visit_type_impl_trait_mut(&mut self, stream: &mut syn::TypeImplTrait) {
        if !stream
            .bounds
            .iter()
            .any(|bound| quote!(#bound).to_string().ends_with("Send"))
        {
            stream.bounds.push(parse_quote!(::core::marker::Send));
        }
    }
}

impl Service {
    pub(super) fn named(&self, suffix: &str) -> Ident {
        format_ident!("{}{suffix}", self.ident.unraw())
    }
}

/// The methods `serve` and `server_builder`.
fn serving(
    service: &Service,
    prefix: TokenStream,
    bounds: TokenStream,
    root: &TokenStream,
) -> TokenStream {
    let client = service.named("Client");
    quote! {
        /// Serves this value until the result is closed or dropped.
        ///
        /// Bind the result to a variable, or call its `detach`. If the server is rejected, for example
        /// because this node already serves the name, it stays offline, and its `explain` says why.
        #prefix fn serve(self, network: &#root::Network) -> #root::services::Serving #bounds {
            #client::__server(::std::sync::Arc::new(self), network).serve()
        }

        /// Returns a builder with the methods and the options of this service.
        #prefix fn server_builder(
            self: ::std::sync::Arc<Self>,
            network: &#root::Network,
        ) -> #root::services::ServerBuilder #bounds {
            #client::__server(self, network)
        }
    }
}

fn names(at: usize) -> (Ident, Ident) {
    (
        format_ident!("__Arguments{at}"),
        format_ident!("__METHOD_{at}"),
    )
}

/// The struct of a call's arguments, and its `Method`.
fn declaration(at: usize, call: &Call, options: &Options) -> TokenStream {
    let root = options.runtime.root();
    let serde = options.runtime.serde();
    let (arguments, method) = names(at);
    let serde_path = serde.to_string();
    let name = &call.name;
    let cfgs = call.cfgs().collect::<Vec<_>>();
    let answer = sent_type(call, options);
    let fields = call.arguments().map(|argument| {
        let ident = &argument.ident;
        let ty = &argument.ty;
        let serde = &argument.serde;
        // An implementation that ignores an argument must still match it by name.
        let plain = ident.unraw().to_string().trim_start_matches('_').to_owned();
        let is_renamed = serde.iter().any(|attribute| {
            let mut keys = attribute
                .meta
                .require_list()
                .into_iter()
                .flat_map(|list| list.tokens.clone());
            keys.any(|token| matches!(token, TokenTree::Ident(key) if key == "rename"))
        });
        let is_taken = call.arguments().any(|other| other.ident.unraw() == plain);
        let rename = (!is_taken && !is_renamed).then(|| quote!(#[serde(rename = #plain)]));
        let ty = if serde.iter().all(fields::is_plain) {
            checked(ty, options)
        } else {
            quote!(#ty)
        };
        quote!(#(#serde)* #rename #ident: #ty)
    });
    let idempotent = call.options.is_idempotent.then(|| quote!(.idempotent()));
    let long_poll = call.options.is_long_poll.then(|| quote!(.long_poll()));
    let codec = call
        .options
        .is_json
        .then(|| quote!(.codec(#root::declare::Codec::Json)));
    let settings = chain(&call.options.settings);
    quote! {
        #(#cfgs)*
        #[derive(#serde::Serialize, #serde::Deserialize)]
        #[serde(crate = #serde_path, rename = #name)]
        struct #arguments { #(#fields),* }

        #(#cfgs)*
        const #method: #root::services::Method<#arguments, #answer> =
            #root::services::Method::new(#name) #idempotent #long_poll #codec #settings;
    }
}

/// The type of a call's answer or items on the wire.
fn sent_type(call: &Call, options: &Options) -> TokenStream {
    let answer = checked(&call.answer, options);
    match call.error.as_ref().map(|error| checked(error, options)) {
        Some(error) => quote!(::core::result::Result<#answer, #error>),
        None => answer,
    }
}

/// Returns `ty`, with a check that it can be sent.
fn checked(ty: &syn::Type, options: &Options) -> TokenStream {
    checks::encodable(ty, &Generics::default(), &options.runtime.private())
}

fn chain(settings: &[Setting]) -> TokenStream {
    settings
        .iter()
        .map(|(setter, value)| quote!(.#setter(#value)))
        .collect()
}

/// The hidden functions that return the builders of both sides.
fn builders(service: &Service, options: &Options) -> TokenStream {
    let root = options.runtime.root();
    let ident = &service.ident;
    let name = service_name(service, options);
    let [this, network, builder] = ["this", "network", "builder"].map(local);
    let (generics, own) = match &service.own {
        Some(own) => (quote!(), quote!(#own)),
        None => (quote!(<__S: #ident>), quote!(__S)),
    };
    let calls = service.calls.iter().enumerate();
    let handlers = calls.map(|(at, call)| handler(at, call, &own, options));
    let methods = add_methods(service, &builder);
    let server = chain(&options.server);
    let client = chain(&options.client);
    quote! {
        fn __server #generics(#this: ::std::sync::Arc<#own>, #network: &#root::Network) -> #root::services::ServerBuilder {
            let #builder = #network.services().server_builder(#name);
            #(#handlers)*
            #builder #server
        }

        fn __builder(#network: &#root::Network) -> #root::services::ClientBuilder<Self> {
            let #builder = #network.services().client_builder(#name);
            #methods
            #builder.wrapped(Self) #client
        }
    }
}

/// Describes the service for a file of schemas. Only a crate that calls an inline function compiles it.
fn listing(service: &Service, options: &Options) -> TokenStream {
    let private = options.runtime.private();
    let client = service.named("Client");
    let name = service_name(service, options);
    let builder = local("builder");
    let methods = add_methods(service, &builder);
    quote! {
        #[automatically_derived]
        impl #private::ListedService for #client {
            #[inline]
            fn listing() -> #private::ServiceListing {
                let #builder = #private::ServiceListing::new(#name);
                #methods
                #builder
            }
        }
    }
}

fn service_name(service: &Service, options: &Options) -> TokenStream {
    let default_name = service.ident.unraw().to_string();
    match &options.name {
        Some(name) => name.expand(&options.runtime),
        None => quote!(::core::concat!(::core::env!("CARGO_PKG_NAME"), "/", #default_name)),
    }
}

/// The statements that add each `Method` to a client's builder, or to a listing.
fn add_methods(service: &Service, builder: &Ident) -> TokenStream {
    let statements = service.calls.iter().enumerate().map(|(at, call)| {
        let method = names(at).1;
        let cfgs = call.cfgs();
        let kind = local(if call.is_stream { "stream" } else { "call" });
        quote!(#(#cfgs)* let #builder = #builder.#kind(#method);)
    });
    statements.collect()
}

/// A name that the user's tokens cannot see.
fn local(name: &str) -> Ident {
    Ident::new(name, Span::mixed_site())
}

/// The statement that adds a call's handler to the server's builder.
fn handler(at: usize, call: &Call, own: &TokenStream, options: &Options) -> TokenStream {
    let [this, builder, caller, request, items, opened, refusal] = [
        "this", "builder", "_caller", "_request", "items", "opened", "refusal",
    ]
    .map(local);
    let method = names(at).1;
    let ident = &call.ident;
    let cfgs = call.cfgs();
    let passed = call.parameters.iter().map(|parameter| match parameter {
        Parameter::Caller => quote!(&#caller),
        Parameter::Argument(argument) => {
            let field = &argument.ident;
            quote!(#request.#field)
        }
    });
    let awaited = call.is_async.then(|| quote!(.await));
    let answer = quote!(<#own>::#ident(&*#this, #(#passed),*) #awaited);
    let checked = sent_type(call, options);
    let send = local(if call.error.is_some() {
        "send_fallible"
    } else {
        "send_all"
    });
    let (adder, body) = match (call.is_stream, call.options.refusable.is_some()) {
        (false, false) => ("call", answer),
        (false, true) => ("refusable_call", answer),
        (true, false) => ("borrowing_stream", quote!(#items.#send(#answer).await)),
        (true, true) => (
            "borrowing_stream",
            quote! {
                let #opened = match #answer {
                    ::core::result::Result::Ok(#opened) => #opened,
                    ::core::result::Result::Err(#refusal) => return #items.refuse(#refusal),
                };
                #items.#send(#opened).await
            },
        ),
    };
    let adder = local(adder);
    let items = call.is_stream.then_some(&items);
    quote! {
        #(#cfgs)*
        let #builder = #builder.#adder::<_, #checked, _>(#method, {
            let #this = ::std::sync::Arc::clone(&#this);
            move |#caller, #request, #items| {
                let #this = ::std::sync::Arc::clone(&#this);
                async move { #body }
            }
        });
    }
}

/// A method of the client that passes its arguments to the library's method `kind`.
fn client_method(at: usize, call: &Call, kind: &str, options: &Options) -> TokenStream {
    let Call {
        ident,
        vis,
        attrs,
        answer,
        ..
    } = call;
    let root = options.runtime.root();
    let sent = checked(answer, options);
    let result = local(match kind {
        "call" => "Call",
        "stream" => "Answers",
        _ => "Replies",
    });
    let (arguments, method) = names(at);
    let kind = local(kind);
    let result = quote!(#root::services::#result<#answer>);
    let (result, function) = match call
        .error
        .as_ref()
        .map(|error| (error, checked(error, options)))
    {
        Some((error, sent_error)) => (
            quote!(#root::services::Call<::core::result::Result<#result, #error>>),
            quote!(fallible_stream::<_, #sent, #sent_error>),
        ),
        None => (result, quote!(#kind::<_, #sent>)),
    };
    let (fields, types): (Vec<_>, Vec<_>) = call
        .arguments()
        .map(|argument| (&argument.ident, &argument.ty))
        .unzip();
    let is_documented = attrs
        .iter()
        .any(|attribute| attribute.path().is_ident("doc"));
    let doc =
        (!is_documented).then(|| quote!(#[doc = "Calls the service's method with this name."]));
    let guarantees = match call.options.is_idempotent {
        true => docs::append(attrs, docs::IDEMPOTENT_CALL),
        false => docs::append(attrs, docs::CALL),
    };
    quote! {
        #(#attrs)* #doc #guarantees
        #[inline]
        #vis fn #ident(&self, #(#fields: #types),*) -> #result {
            self.0.#function(#method, #arguments { #(#fields),* })
        }
    }
}

/// The methods that every client has, except those whose names the service's calls take.
fn helpers(service: &Service, root: &TokenStream) -> TokenStream {
    let all = service.named("All");
    let helpers = [
        (
            "new",
            "Creates a client with the declared options.",
            quote!((network: &#root::Network) -> Self { Self::__builder(network).build() }),
        ),
        (
            "builder",
            "Returns a builder with the declared options.",
            quote!((network: &#root::Network) -> #root::services::ClientBuilder<Self> { Self::__builder(network) }),
        ),
        (
            "at",
            "Returns a client whose calls go only to `peer`.",
            quote!((&self, peer: #root::PeerId) -> Self { Self(self.0.at(peer)) }),
        ),
        (
            "by_key",
            "Returns a client whose calls go to the owner of `key`.",
            quote!((&self, key: impl ::core::fmt::Display) -> Self { Self(self.0.by_key(key)) }),
        ),
        (
            "all",
            "Returns a client whose calls go to every server.",
            quote!((&self) -> #all { #all(::core::clone::Clone::clone(&self.0)) }),
        ),
        (
            "with_timeout",
            "Returns a client whose calls have this timeout.",
            quote!((&self, timeout: ::core::time::Duration) -> Self { Self(self.0.with_timeout(timeout)) }),
        ),
        (
            "is_online",
            "Whether each method has a server that is ready.",
            quote!((&self) -> bool { self.0.is_online() }),
        ),
        (
            "when",
            "Returns conditions to wait for.",
            quote!((&self) -> #root::services::When { self.0.when() }),
        ),
        (
            "explain",
            "Reports the state of each server.",
            quote!((&self) -> #root::services::ServiceExplanation { self.0.explain() }),
        ),
    ];
    unless_taken(service, helpers)
}

/// The methods of `WithMetadata`, so that their use needs no import.
fn metadata_helpers(service: &Service, root: &TokenStream) -> TokenStream {
    let services = quote!(#root::services);
    let text = quote!(impl ::core::convert::AsRef<::core::primitive::str>);
    let [key, value, metadata, caller] = [
        "mosaik_key",
        "mosaik_value",
        "mosaik_metadata",
        "mosaik_caller",
    ]
    .map(local);
    let helpers = [
        (
            "with_metadata",
            "Returns a client whose calls carry this key and value as metadata.",
            quote!((&self, #key: #text, #value: #text) -> Self { Self(self.0.with_metadata(#key, #value)) }),
        ),
        (
            "with_all_metadata",
            "Returns a client whose calls carry this metadata.",
            quote!((&self, #metadata: &#services::Metadata) -> Self { Self(self.0.with_all_metadata(#metadata)) }),
        ),
        (
            "on_behalf_of",
            "Returns a client that passes on the metadata of a handler's own call.",
            quote!((&self, #caller: &#services::Caller) -> Self { Self(self.0.on_behalf_of(#caller)) }),
        ),
    ];
    unless_taken(service, helpers)
}

/// Makes a method of each name, doc and definition, unless one of the user's calls has that name.
fn unless_taken(
    service: &Service,
    helpers: impl IntoIterator<Item = (&'static str, &'static str, TokenStream)>,
) -> TokenStream {
    let vis = &service.vis;
    let free = helpers
        .into_iter()
        .filter(|(name, ..)| service.calls.iter().all(|call| call.ident.unraw() != name));
    free.map(|(name, doc, rest)| {
        let name = Ident::new(name, Span::call_site());
        quote!(#[doc = #doc] #[inline] #vis fn #name #rest)
    })
    .collect()
}
