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

#[doc(hidden)]
pub use mosaik_net::declare::Submission;
pub use mosaik_net::declare::{
    Codec, ConflictError, Declaration, Declared, Fingerprint, GenericDecl, GroupDecl, Lag,
    Location, MAX_SCHEMA, Resolver, Sample, Schema, SchemaError, SchemaSource, TopicDecl,
    TopicOptions, add_samples, check_declarations, declarations, default_topic_name,
    generic_origin, topic_of_type,
};

#[cfg(test)]
mod tests {
    use mosaik_base::schema::Fingerprint;
    use mosaik_net::declare::default_topic_name;

    use crate::{
        Cursor, Outcome, PeerId, Version, groups, insight, json::Json, services, streams, tickets,
    };

    #[test]
    fn own_types_keep_their_topic_names() {
        assert_eq!(
            default_topic_name::<(Fingerprint, groups::Refusal, groups::ExportHeader, Version)>(),
            "(mosaik::declare::schema::Fingerprint, mosaik::groups::api::error::Refusal, \
             mosaik::groups::admin::file::ExportHeader, mosaik::groups::api::group::Version)"
        );
        for (name, released) in [
            (
                default_topic_name::<streams::Position>(),
                "mosaik::streams::position::Position",
            ),
            (
                default_topic_name::<Json<PeerId>>(),
                "mosaik::json::Json<mosaik::id::PeerId>",
            ),
            (
                default_topic_name::<Cursor>(),
                "mosaik::groups::proto::cursor::Cursor",
            ),
            (
                default_topic_name::<Outcome>(),
                "mosaik::status::outcome::Outcome",
            ),
            (
                default_topic_name::<insight::Status>(),
                "mosaik::status::node::Status",
            ),
            (
                default_topic_name::<services::CallError>(),
                "mosaik::services::error::CallError",
            ),
            (
                default_topic_name::<tickets::AccessTicket>(),
                "mosaik::discovery::proto::entry::AccessTicket",
            ),
        ] {
            assert_eq!(name, released);
        }
    }
}
