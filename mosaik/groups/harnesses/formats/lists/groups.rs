//! The pinned messages of groups, and the values that a member stores beside its log.

use std::time::Duration;

use mosaik_base::{
    compact::VecMap,
    fuzz::formats::{pin_layouts, pin_types},
    id::PeerId,
    wire,
};

use crate::{
    client::pages::PageRequest,
    common::error::Refusal,
    machine::unsealed::{Memory, Panic},
    member::schema_status::{RunningTypes, SchemaStatus, StoredSchemas},
    message::{
        client, peer,
        request::{Request, Response},
    },
    proto::{
        cursor::Cursor,
        declaration::Voters,
        founding::{self, charter::CharterId},
        journal::Page,
        versions::StoredVersions,
    },
    schema::Count,
    storage::{LogId, Op, log_metadata},
};

pin_types! {
    "groups/header of a stream": peer::Header,
    "groups/control message": peer::Control,
    "groups/hello of a client": client::Hello,
    "groups/welcome of a client": client::Welcome,
    "groups/served schema": client::ServedSchema,
    "groups/request": Request,
    "groups/response": Response,
    "groups/schema status": SchemaStatus,
    "groups/running types": RunningTypes,
    "groups/count of early values": Count,
    "groups/question about outcomes": peer::Question,
    "groups/proof of a line": Result<[u8; 32], Refusal>,
    "groups/request for events after a cursor": PageRequest,
    "groups/page of events": (Page, Cursor),
    "metadata/founding": founding::message::Record,
    "metadata/versions": StoredVersions,
    "metadata/types": StoredSchemas,
    "metadata/digests": (CharterId, Memory),
    "metadata/round trips": VecMap<PeerId, Duration>,
    "metadata/panics": (CharterId, Vec<Panic>),
    "metadata/declarations": Voters,
    "metadata/purged terms": (CharterId, Vec<LogId>),
}

pin_layouts! {
    "metadata/keys": keys,
    "metadata/key of the spare snapshot": || vec![log_metadata::SPARE_KEY],
    "metadata/values without a type": plain_values,
}

fn keys() -> Vec<u8> {
    use log_metadata::*;

    let keys = [
        ("founding", FOUNDING_KEY),
        ("snapshot", SNAPSHOT_KEY),
        ("charter", CHARTER_KEY),
        ("versions", VERSIONS_KEY),
        ("yield", YIELD_KEY),
        ("digests", DIGESTS_KEY),
        ("kernel", KERNEL_KEY),
        ("types", TYPES_KEY),
        ("round_trips", ROUND_TRIPS_KEY),
        ("name", NAME_KEY),
        ("left", LEFT_KEY),
        ("held", HELD_KEY),
        ("panics", PANICS_KEY),
        ("contradicted", CONTRADICTED_KEY),
        // No build reads this key any more, but a log may still hold it.
        ("runs", 35),
        ("declarations", DECLARATIONS_KEY),
        ("terms", TERMS_KEY),
    ];
    let words = keys.map(|(name, key)| format!("{name}={key}"));
    words.join(" ").into_bytes()
}

fn plain_values() -> Vec<u8> {
    let ours = CharterId::from_bytes([1; 16]);
    let other = CharterId::from_bytes([2; 16]);
    let writes = [
        log_metadata::holds(ours),
        log_metadata::yields(ours, other),
        log_metadata::leaves(true),
        log_metadata::contradicts(Some(300)),
    ];
    let mut stored = VecMap::new();
    for write in &writes {
        if let Op::SetMetadata(key, Some(value)) = write {
            stored.insert(*key, value.clone());
        }
    }
    assert_eq!(log_metadata::yielded(&stored), Some((ours, other)));
    assert_eq!(log_metadata::contradicted(&stored), Some(300));
    wire::encode(&writes).unwrap()
}
