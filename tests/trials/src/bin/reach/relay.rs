//! A stand-in for iroh's relay, over plain HTTP. It believes the id that a client claims.

use std::{
    collections::BTreeMap,
    io::{self, BufRead as _, BufReader, Read, Write as _},
    net::{TcpListener, TcpStream},
    sync::Mutex,
    thread,
};

use data_encoding::BASE64;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

pub(crate) const PORT: u16 = 3340;

/// The types of the relay's frames.
const CHALLENGE: u8 = 0;
const CONFIRMED: u8 = 2;
const DATAGRAM: u8 = 4;
const BATCH: u8 = 5;
const PING: u8 = 9;
const PONG: u8 = 10;
/// The difference between the type of a forwarded datagram or batch and the type that it had.
const FORWARDED: u8 = 2;

/// The connection of each client, by its id.
static CLIENTS: Mutex<BTreeMap<Vec<u8>, TcpStream>> = Mutex::new(BTreeMap::new());

pub(crate) fn run() -> anyhow::Result<()> {
    let listener = TcpListener::bind(("0.0.0.0", PORT))?;
    println!("serving");
    for client in listener.incoming() {
        let client = client?;
        thread::spawn(move || {
            if let Err(error) = serve(client) {
                println!("a client has gone: {error}");
            }
        });
    }
    Ok(())
}

fn serve(mut client: TcpStream) -> io::Result<()> {
    client.set_nodelay(true)?;
    let mut input = BufReader::new(client.try_clone()?);
    let Some(key) = websocket_key(&mut input)? else {
        return client
            .write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
    };
    // RFC 6455, section 4.2.2.
    let proof = format!("{key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11");
    let proof = BASE64.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, proof.as_bytes()).as_ref());
    write!(
        client,
        "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: upgrade\r\n\
         Sec-WebSocket-Accept: {proof}\r\nSec-WebSocket-Protocol: iroh-relay-v2\r\n\r\n"
    )?;
    send(&client, &[&[CHALLENGE], &[0; 16]])?;
    let id = receive(&mut input)?[1..33].to_vec();
    send(&client, &[&[CONFIRMED]])?;
    CLIENTS.lock().expect("no panic").insert(id.clone(), client);
    loop {
        let frame = receive(&mut input)?;
        let clients = CLIENTS.lock().expect("no panic");
        match frame.as_slice() {
            [PING, data @ ..] => send(&clients[&id], &[&[PONG], data])?,
            [kind @ (DATAGRAM | BATCH), rest @ ..] => {
                let (to, data) = rest.split_at(32);
                if let Some(Err(error)) = clients
                    .get(to)
                    .map(|to| send(to, &[&[kind + FORWARDED], &id, data]))
                {
                    println!("a datagram was lost: {error}");
                }
            }
            _ => {}
        }
    }
}

/// Reads the head of a request. Returns `None` if it asks for no WebSocket.
fn websocket_key(input: &mut BufReader<TcpStream>) -> io::Result<Option<String>> {
    let mut key = None;
    for line in input.lines() {
        let line = line?;
        match line.split_once(": ") {
            _ if line.is_empty() => break,
            Some((name, value)) if name.eq_ignore_ascii_case("sec-websocket-key") => {
                key = Some(value.into())
            }
            _ => {}
        }
    }
    Ok(key)
}

/// Sends one binary message.
fn send(mut to: &TcpStream, parts: &[&[u8]]) -> io::Result<()> {
    let payload = parts.concat();
    let length = match payload.len() {
        len @ ..126 => vec![len as u8],
        len @ ..65_536 => [&[126][..], &(len as u16).to_be_bytes()].concat(),
        len => [&[127][..], &(len as u64).to_be_bytes()].concat(),
    };
    to.write_all(&[&[0x82], &length[..], &payload].concat())
}

/// Receives one masked message.
fn receive(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut read = |len: usize| {
        let mut bytes = vec![0; len];
        input.read_exact(&mut bytes).map(|()| bytes)
    };
    let number = |bytes: Vec<u8>| {
        bytes
            .iter()
            .fold(0, |sum, byte| sum << 8 | usize::from(*byte))
    };
    let len = match read(2)?[1] & 0x7f {
        126 => number(read(2)?),
        127 => number(read(8)?),
        len => len.into(),
    };
    let (mask, payload) = (read(4)?, read(len)?);
    Ok(payload
        .iter()
        .zip(mask.iter().cycle())
        .map(|(byte, mask)| byte ^ mask)
        .collect())
}
