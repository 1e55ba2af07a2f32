//! The topics and groups that `#[mosaik::stream]` and `#[mosaik::group]` register at link time.
//!
//! A declaration holds a name, a source location, options and a schema source. The attribute macros
//! submit each declaration to a link-time registry, which [`declarations`] lists. Building a
//! network checks that declarations of the same kind and name have the same schema.
//!
//! Most programs need this module only for [`TopicOptions`] and [`Lag`], to configure a topic at
//! run time.
//!
//! # Examples
//!
//! List what a binary declares, including the declarations of its dependencies:
//!
//! ```
//! for declaration in mosaik::declarations() {
//!     println!("{} {}", declaration.kind(), declaration.name());
//! }
//! ```

// This layer is above discovery, because options hold ticket validators that read catalog entries.

mod codec;
pub(crate) mod comparison;
mod default_name;
mod description;
mod encoder;
mod once;
mod registry;
mod rules;
mod tags;
mod topic;
mod verdict;

pub use crate::schema::{
    Fingerprint, MAX_SCHEMA, Resolver, Sample, Schema, SchemaError, add_samples,
};
pub use codec::Codec;
pub use registry::{
    ConflictError, check_declarations, declarations, generic_origin, topic_of_type,
};
pub use topic::{
    Declaration, Declared, GenericDecl, GroupDecl, Lag, Location, SchemaSource, TopicDecl,
    TopicOptions, default_topic_name,
};

pub(crate) use default_name::{DefaultName, StoredState};
pub(crate) use description::{
    Arguments, Converter, Described, Description, Draft, MakeDraft, Place, Unchecked,
};
pub(crate) use encoder::MessageEncoder;
pub(crate) use once::{TypeCache, checked, once, traced};
pub(crate) use registry::{is_previous_type, register_instance};
pub(crate) use rules::{KeyOf, Predicates};
pub(crate) use tags::{GroupTags, mistaken_tag, own_mistaken_tags, register_tags};
pub(crate) use topic::topic_setters;
pub(crate) use verdict::{AnyMessage, EncodedMessage, Verdict};

#[doc(hidden)]
pub use registry::Submission;
