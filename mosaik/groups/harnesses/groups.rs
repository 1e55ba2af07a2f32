//! Harnesses for the messages of groups, and for the values that a member stores.

#[cfg(feature = "test-support")]
#[path = "formats/lists/groups.rs"]
mod formats;

use mosaik_base::fuzz::round_trips;

use crate::{
    machine::unsealed,
    member::schema_status::{SchemaStatus, StoredSchemas},
    message::{
        client, peer,
        request::{Request, Response},
    },
    proto::{founding, journal, versions::StoredVersions},
    storage::GroupState,
};

round_trips!("frames":
    peer::Header, peer::Control, client::Hello, client::Welcome, client::ServedSchema,
    Request, Response, SchemaStatus, journal::Page,
);

round_trips!("records":
    GroupState, founding::message::Record, StoredVersions, StoredSchemas, unsealed::Memory,
);
