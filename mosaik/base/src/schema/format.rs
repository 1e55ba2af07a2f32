//! The text forms of well-known types, such as UUIDs.
//!
//! A format converts between text and the plain JSON of a value, and never touches an encoded message. So the schema
//! alone decides the layout, and a format that does not fit the schema has no effect on output.

use std::net::{IpAddr, SocketAddr};

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::wide::{Sign, Wide};

/// From this length on, an array of bytes counts as a digest or a key.
const MIN_HEX_ARRAY: usize = 16;

/// The numbers of digits in the groups of a UUID.
const UUID_GROUPS: [usize; 5] = [8, 4, 4, 4, 12];

/// Types that leave the deserialization of their content to that content.
const WRAPPERS: [&str; 4] = ["Option", "Box", "Arc", "Rc"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Format {
    Hex,
    Uuid,
    Integer(Wide),
    Ip,
    Socket,
    Peer,
}

impl Format {
    /// Recognizes a value by two Rust names: the type that its visitor makes, and the type of the field or item around it.
    pub(super) fn of(visited: &str, member: &str) -> Option<Self> {
        let visited = RustName::parse(visited);
        let mut member = RustName::parse(member);
        while member.is_std() && WRAPPERS.contains(&member.ident) {
            member = RustName::parse(member.arguments);
        }
        match (visited.root, visited.ident) {
            (_, "Uuid") => Some(Self::Uuid),
            ("mosaik_base", "PeerId") => Some(Self::Peer),
            ("ruint", "Uint") => {
                // A signed integer uses the visitor of the unsigned integer.
                let sign = match (member.root, member.ident) {
                    ("ruint", "Bits") => return Some(Self::Hex),
                    ("ruint", "Uint") => Sign::Unsigned,
                    ("alloy_primitives", "Signed") => Sign::Signed,
                    _ => Sign::Unknown,
                };
                let bits = visited.arguments.split(',').next()?.parse().ok()?;
                Some(Self::Integer(Wide { bits, sign }))
            }
            _ => (visited.address().or(member.address())).or(visited.byte_array()),
        }
    }

    /// Converts text to plain JSON. `is_enum` says whether the schema names the version of an address.
    pub(super) fn parse(self, text: &str, is_enum: bool) -> Option<Value> {
        match self {
            Self::Integer(wide) => wide.parse(text).map(Value::from),
            _ if let Some(digits) = text.strip_prefix("0x") => parse_digits(digits),
            Self::Hex => None,
            Self::Peer => parse_digits(text),
            Self::Uuid => {
                let is_grouped = text.split('-').map(str::len).eq(UUID_GROUPS);
                if !is_grouped {
                    return None;
                }
                parse_digits(&text.replace('-', ""))
            }
            Self::Ip => Some(plain_address(text.parse().ok()?, None, is_enum)),
            Self::Socket => match text.parse().ok()? {
                // The encoding has no room for a scope.
                SocketAddr::V6(socket) if socket.scope_id() != 0 => None,
                socket => Some(plain_address(socket.ip(), Some(socket.port()), is_enum)),
            },
        }
    }

    /// Converts plain JSON to text, if the JSON has the shape of this format.
    pub(super) fn show(self, plain: &Value) -> Option<String> {
        match self {
            Self::Hex => Some(format!("0x{}", HEXLOWER.encode(&bytes_of(plain)?))),
            Self::Peer => Some(HEXLOWER.encode(&bytes_of(plain)?)),
            Self::Uuid => {
                let mut text = HEXLOWER.encode(&<[u8; 16]>::deserialize(plain).ok()?);
                for hyphen in [8, 13, 18, 23] {
                    text.insert(hyphen, '-');
                }
                Some(text)
            }
            Self::Integer(wide) => wide
                .show(bytes_of(plain)?)
                .or_else(|| Self::Hex.show(plain)),
            Self::Ip => Some(ip_of(without_version(plain))?.to_string()),
            Self::Socket => {
                let (ip, port) = <(Value, u16)>::deserialize(without_version(plain)).ok()?;
                Some(SocketAddr::new(ip_of(&ip)?, port).to_string())
            }
        }
    }

    /// Describes the accepted text, for an error.
    pub(super) fn wanted(self) -> String {
        match self {
            Self::Hex => "an array of bytes, or \"0x…\" with two digits a byte".into(),
            Self::Uuid => "a UUID with its hyphens".into(),
            Self::Integer(wide) => wide.wanted(),
            Self::Ip => "an IP address".into(),
            Self::Socket => "an IP address with a port".into(),
            Self::Peer => "a peer id of 64 hexadecimal digits".into(),
        }
    }
}

/// The parts of a Rust type name. The modules are left out, because they change between versions.
#[derive(Clone, Copy)]
struct RustName<'a> {
    /// The crate.
    root: &'a str,
    ident: &'a str,
    arguments: &'a str,
}

impl<'a> RustName<'a> {
    fn parse(name: &'a str) -> Self {
        let generic = name.strip_suffix('>').and_then(|name| name.split_once('<'));
        let (path, arguments) = generic.unwrap_or((name, ""));
        Self {
            root: path.split(':').next().unwrap_or(path),
            ident: path.rsplit(':').next().unwrap_or(path),
            arguments,
        }
    }

    fn is_std(self) -> bool {
        matches!(self.root, "core" | "alloc" | "std")
    }

    fn address(self) -> Option<Format> {
        match self.ident {
            _ if !self.is_std() => None,
            "IpAddr" | "Ipv4Addr" | "Ipv6Addr" => Some(Format::Ip),
            "SocketAddr" | "SocketAddrV4" | "SocketAddrV6" => Some(Format::Socket),
            _ => None,
        }
    }

    fn byte_array(self) -> Option<Format> {
        let len = self.ident.strip_prefix("[u8; ")?.strip_suffix(']')?;
        (len.parse::<usize>().ok()? >= MIN_HEX_ARRAY).then_some(Format::Hex)
    }
}

fn parse_digits(digits: &str) -> Option<Value> {
    let bytes = HEXLOWER_PERMISSIVE.decode(digits.as_bytes());
    bytes.ok().map(Value::from)
}

fn bytes_of(plain: &Value) -> Option<Vec<u8>> {
    Vec::deserialize(plain).ok()
}

fn plain_address(ip: IpAddr, port: Option<u16>, is_enum: bool) -> Value {
    let (version, mut plain) = match ip {
        IpAddr::V4(ip) => ("V4", json!(ip.octets())),
        IpAddr::V6(ip) => ("V6", json!(ip.octets())),
    };
    if let Some(port) = port {
        plain = json!([plain, port]);
    }
    match is_enum {
        true => json!({ version: plain }),
        false => plain,
    }
}

fn without_version(plain: &Value) -> &Value {
    plain.get("V4").or(plain.get("V6")).unwrap_or(plain)
}

fn ip_of(plain: &Value) -> Option<IpAddr> {
    let bytes = bytes_of(plain)?;
    let short = <[u8; 4]>::try_from(&*bytes).map(IpAddr::from);
    let long = <[u8; 16]>::try_from(&*bytes).map(IpAddr::from);
    short.or(long).ok()
}
