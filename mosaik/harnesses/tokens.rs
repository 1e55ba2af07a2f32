//! Harnesses for address tickets.

use data_encoding::BASE32_NOPAD;
use mosaik_base::{
    fuzz::{encode, harness},
    id::{NetworkId, PeerAddr, Ticket},
};
use mosaik_net::discovery::fuzz::entry;

use crate::network::Bootstrap;

harness!("tokens", address, || {
    let holder = entry();
    let addr = holder.addr();
    let texts = [format!("«{addr}»"), Ticket(addr.clone()).to_string()];
    texts.map(String::into_bytes).into()
});

fn address(bytes: &[u8]) -> Option<()> {
    let text = str::from_utf8(bytes).ok()?;
    drop((Bootstrap::from(text), text.parse::<NetworkId>()));
    let addr: PeerAddr = text.parse().ok()?;
    // A long ticket is refused. A ticket has no place for the scope of an IPv6 address.
    let read: Ticket = Ticket(addr.clone()).to_string().parse().ok()?;
    assert!(read.0 == addr || text.contains('%'));
    Some(())
}

harness!("tokens", ticket, || vec![encode(entry().addr())]);

fn ticket(body: &[u8]) -> Option<()> {
    let checksum = blake3::derive_key("mosaik/ticket/1", body);
    let word = BASE32_NOPAD.encode(&[body, &checksum[..4]].concat());
    address(format!("mosaik1{word}").as_bytes())
}
