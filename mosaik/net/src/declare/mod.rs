//! The declarations that the attributes register. `mosaik::declare` has the guide.

// This layer is above discovery, because options hold ticket validators that read catalog entries.

mod codec;
pub mod comparison;
mod default_name;
mod description;
mod encoder;
pub mod once;
mod registry;
mod rules;
mod tags;
mod topic;
mod verdict;

pub use codec::Codec;
pub use mosaik_base::schema::{
    Fingerprint, MAX_SCHEMA, Resolver, Sample, Schema, SchemaError, add_samples,
};
pub use registry::{
    ConflictError, check_declarations, declarations, generic_origin, topic_of_type,
};
pub use topic::{
    Declaration, Declared, GenericDecl, GroupDecl, Lag, Location, SchemaSource, TopicDecl,
    TopicOptions, default_topic_name,
};

pub use default_name::{DefaultName, StoredState};
pub use description::{
    Arguments, Converter, Described, Description, Draft, MakeDraft, Place, Unchecked,
};
pub use encoder::MessageEncoder;
pub use once::{TypeCache, checked, once, traced};
pub use registry::{is_previous_type, register_instance};
pub use rules::{KeyOf, Predicates};
pub use tags::{GroupTags, mistaken_tag, own_mistaken_tags, register_tags};
pub use topic::topic_setters;
pub use verdict::{AnyMessage, EncodedMessage, Verdict};

#[doc(hidden)]
pub use registry::Submission;
