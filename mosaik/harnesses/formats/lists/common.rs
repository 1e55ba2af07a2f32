//! The pinned formats that belong to no subsystem: frames, addresses and saved schemas.

use mosaik_base::{
    fuzz::formats::{pin_layouts, pin_types},
    id::{PeerAddr, PeerId, Ticket},
    json::{Json, JsonError},
    schema::{Fingerprint, FullSchema},
    wire::{self, END, HEADER_LEN, MAX_FRAME},
};

use crate::{ProgramSchemas, groups::Version};

pin_types! {
    "common/peer address": PeerAddr,
    "common/json error": JsonError,
    "groups/version": Version,
    "schemas/fingerprint": Fingerprint,
    "schemas/full schema": FullSchema,
    "schemas/schemas of a program": ProgramSchemas,
}

pin_layouts! {
    "common/frame and end marker": frame,
    "common/ticket": ticket,
    "common/value as JSON": json_value,
    "schemas/file of a program": schemas_file,
}

fn frame() -> Vec<u8> {
    let frame = wire::encode_frame("text", MAX_FRAME).unwrap();
    let (header, body) = frame.split_first_chunk::<HEADER_LEN>().unwrap();
    assert_eq!(wire::frame_len(*header, MAX_FRAME), Ok(Some(body.len())));
    assert_eq!(wire::frame_len(END, MAX_FRAME), Ok(None));
    [&frame[..], &END].concat()
}

fn ticket() -> Vec<u8> {
    let mut addr = PeerAddr::new(PeerId::from_bytes([1; 32]));
    addr.ips.insert("192.0.2.1:300".parse().unwrap());
    addr.relays.insert("https://relay.example/".into());
    let ticket = Ticket(addr);
    let text = ticket.to_string();
    assert_eq!(text.parse::<Ticket>().unwrap(), ticket);
    text.into_bytes()
}

fn json_value() -> Vec<u8> {
    let value = vec![Some(300_u32), None];
    let sent = wire::encode(&Json::new(&value).unwrap()).unwrap();
    let received: Json<Vec<Option<u32>>> = wire::decode(&sent).unwrap();
    assert_eq!(received.get(), Ok(value));
    sent
}

/// The start of the file, with two empty tables.
fn schemas_file() -> Vec<u8> {
    let empty: ProgramSchemas = wire::decode(&[0, 0]).unwrap();
    let file = empty.encode();
    assert_eq!(ProgramSchemas::decode(&file).unwrap().encode(), file);
    file
}
