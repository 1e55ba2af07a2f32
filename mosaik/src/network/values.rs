//! The parsers that the command's options and the `MOSAIK_*` variables share.

use std::{fs::File, io::Read as _, net::SocketAddr, path::Path, str::FromStr};

use data_encoding::HEXLOWER_PERMISSIVE;
use mosaik_base::{
    error_text::{ErrorText, error_text},
    id::{ParseAddrError, SecretKey, unquoted},
};
use mosaik_net::tickets::AccessTicket;

use super::bootstrap::{Bootstrap, Start};

/// The largest file with a secret, in bytes.
const MAX_FILE: u64 = 64 * 1024;

/// What tools such as `jq` print for a missing value, and what sample configurations hold in place of a secret.
const MISSING_VALUES: [&str; 5] = ["null", "nil", "none", "undefined", "changeme"];

const QUOTES: [(char, char); 5] = [('"', '"'), ('\'', '\''), ('“', '”'), ('„', '“'), ('‘', '’')];

/// The text without the pairs of quotes, the blanks and the line ends that an env file leaves around it.
pub(crate) fn plain(mut text: &str) -> &str {
    while let Some(inner) = inside_quotes(text) {
        text = inner;
    }
    trimmed(text)
}

fn inside_quotes(text: &str) -> Option<&str> {
    let inside = |(open, close)| trimmed(text).strip_prefix(open)?.strip_suffix(close);
    QUOTES.into_iter().find_map(inside)
}

fn trimmed(text: &str) -> &str {
    text.trim_matches(|c: char| c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}'))
}

/// Splits at commas and line ends. Quotes may stand around the list, and around each item.
pub(crate) fn list(text: &str) -> impl Iterator<Item = &str> {
    const SEPARATORS: [char; 2] = [',', '\n'];
    let first = trimmed(text).split(SEPARATORS).next();
    let items = match first.and_then(inside_quotes) {
        Some(_) => text,
        None => inside_quotes(text).unwrap_or(text),
    };
    items
        .split(SEPARATORS)
        .map(plain)
        .filter(|item| !item.is_empty())
}

/// Returns `None` if the text is neither yes nor no.
pub(super) fn switch(text: &str) -> Option<bool> {
    match &*plain(text).to_lowercase() {
        "0" | "f" | "false" | "n" | "no" | "off" => Some(false),
        "1" | "t" | "true" | "y" | "yes" | "on" => Some(true),
        _ => None,
    }
}

/// Reads the variable of a switch, which is on unless its text says no.
pub fn is_true(text: &str) -> bool {
    switch(text).unwrap_or(true)
}

/// A comma-separated list of peers. Commas also separate the addresses of one peer, so a bare
/// address belongs to the preceding peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerList(pub(crate) Vec<Start>);

impl PeerList {
    /// Joins the lists of an option that was given several times.
    pub fn concat(lists: &[Self]) -> Self {
        Self(lists.iter().flat_map(|list| &list.0).cloned().collect())
    }

    /// Returns the peers in the form that the builder takes.
    pub fn peers(&self) -> impl Iterator<Item = Bootstrap> {
        self.0.iter().map(Bootstrap::from)
    }
}

impl FromStr for PeerList {
    type Err = ParseAddrError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut words: Vec<String> = Vec::new();
        let parts = list(text).map(unquoted);
        for part in parts.filter(|part| !part.is_empty()) {
            let address = part.parse::<SocketAddr>().is_ok()
                || part.starts_with("https://")
                || part.starts_with("http://");
            match words.last_mut() {
                Some(peer) if address && peer.contains('@') => {
                    peer.push(',');
                    peer.push_str(part);
                }
                _ => words.push(part.to_owned()),
            }
        }
        let peers = words.iter().map(|word| word.parse());
        Ok(Self(peers.collect::<Result<_, _>>()?))
    }
}

pub(crate) fn parse_secret_key(text: &str) -> Result<SecretKey, ErrorText> {
    let bytes = HEXLOWER_PERMISSIVE.decode(plain(text).as_bytes()).ok();
    let bytes = bytes.and_then(|bytes| <[u8; 32]>::try_from(bytes).ok());
    let bytes = bytes.ok_or("give 64 hexadecimal digits")?;
    Ok(SecretKey::from_bytes(bytes))
}

/// Parses `CLASS=TICKET`. Text without a class is a JSON Web Token, which never contains `=`.
pub(crate) fn parse_access_ticket(text: &str) -> Result<AccessTicket, ErrorText> {
    let (class, data) = text.split_once('=').unwrap_or(("jwt", unquoted(text)));
    if class.is_empty() || data.is_empty() {
        return Err("give a JSON Web Token, or `CLASS=TICKET`".into());
    }
    Ok(AccessTicket {
        class: class.into(),
        data: data.to_owned().into(),
    })
}

/// Reads a secret from a text file. White space and a byte-order mark around the secret come from the editor, and are ignored.
///
/// # Errors
/// Fails if the file cannot be read, is too large, or holds no secret. The text never quotes the file.
pub fn read_secret(path: &str) -> Result<String, ErrorText> {
    let path = match Path::new(path).exists() {
        true => path,
        false => plain(path),
    };
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(MAX_FILE + 1).read_to_end(&mut bytes));
    if read.map_err(|error| format!("cannot read the file: {error}"))? as u64 > MAX_FILE {
        return Err(error_text!("the file has more than {MAX_FILE} bytes"));
    }
    let Ok(text) = str::from_utf8(&bytes) else {
        let remedy = "save it as UTF-8 instead of UTF-16, and write random bytes in hexadecimal";
        return Err(error_text!("the file holds no text in UTF-8; {remedy}"));
    };
    match trimmed(text) {
        "" => Err("the file is empty".into()),
        secret if is_placeholder(secret) => Err(
            "the file holds a placeholder that nothing has replaced; write the secret itself"
                .into(),
        ),
        secret => Ok(secret.into()),
    }
}

/// Whether the whole text is a gap that a shell, a template or a reader should have filled, such as `${SECRET}`.
///
/// A generated password may start with `$` or `<` too, so the rest must also look like a name or a command.
pub(super) fn is_placeholder(text: &str) -> bool {
    let text = plain(assigned_value(text).unwrap_or(text));
    if MISSING_VALUES.contains(&&*text.to_ascii_lowercase()) {
        return true;
    }
    let inside = |open: &str, close: &str| text.strip_prefix(open)?.strip_suffix(close);
    if let Some(code) = inside("${", "}")
        .or(inside("$(", ")"))
        .or(inside("`", "`"))
        .or(inside("{{", "}}"))
    {
        let is_in_path = |c: char| c.is_ascii_alphanumeric() || "_-.:/?{}".contains(c);
        return code.contains(' ') || code.chars().all(is_in_path);
    }
    if let Some(words) = inside("<", ">") {
        return words
            .chars()
            .all(|c| c.is_ascii_alphabetic() || " _-".contains(c));
    }
    let Some(name) = inside("$", "").or(inside("%", "%")) else {
        return false;
    };
    let is_upper = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_';
    let is_lower = |c: char| c.is_ascii_lowercase() || c == '_';
    name.chars().all(is_upper) || name.chars().all(is_lower)
}

/// Returns the value if the text is a line of an env file, such as `export MOSAIK_SHARED_SECRET=…`.
pub(super) fn assigned_value(text: &str) -> Option<&str> {
    let (name, value) = text.split_once('=')?;
    let name = name.strip_prefix("export ").unwrap_or(name);
    name.starts_with("MOSAIK_").then_some(value)
}

#[cfg(test)]
mod tests {
    use mosaik_base::id::PeerAddr;

    use super::*;

    #[test]
    fn white_space_around_a_secret_is_ignored() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let check = |bytes: &[u8], expected: Option<&str>| {
            std::fs::write(file.path(), bytes).unwrap();
            assert_eq!(
                read_secret(file.path().to_str().unwrap()).ok().as_deref(),
                expected
            );
        };
        check(b" s ", Some("s"));
        check(b"\n\ts t\n\n", Some("s t"));
        check(b"\xef\xbb\xbfs\r\n", Some("s"));
        check(b" \n\n", None);
        check(b"${SECRET}\n", None);
        check(b"\xff\xfes\0", None);
        check(&vec![b's'; MAX_FILE as usize + 1], None);
    }

    #[test]
    fn placeholders_are_told_from_random_secrets() {
        for gap in [
            "${SECRET}",
            "\"${SECRET:-}\"\r",
            "${{ secrets.MOSAIK }}",
            "$SECRET_2",
            "$secret",
            "%SECRET%",
            "$(SECRET)",
            "$(openssl rand -hex 32)",
            "{{.Values.secret}}",
            "{{ secret | quote }}",
            "<secret>",
            "<Your secret-here>",
            "`openssl rand -hex 32`",
            "null",
            "None",
            "export MOSAIK_SHARED_SECRET=${SECRET}",
        ] {
            assert!(is_placeholder(gap), "{gap}");
        }
        for secret in [
            "9f86d081884c7d659a2feaa0c55ad015",
            "n4bQgYhMfWWaL+qgxVrQFaO/TxsC4Is0V1sFbDCwCgg=",
            "correct horse battery staple",
            "$k7Qw2ZpX9mLr4Tb",
            "$9f86d081884c7d65",
            "$2b$12$R9hcIPz0giURNNX3kh2OPS",
            "%k7Qw2ZpX9mLr4T%",
            "<k7Qw2ZpX9mLr4T>",
            "${k7Q!w2Z^pX9m&}",
            "k7Qw${X}9mLr4Tb",
        ] {
            assert!(!is_placeholder(secret), "{secret}");
        }
    }

    #[test]
    fn tickets_and_keys_are_read() {
        let read = |text| parse_access_ticket(text).map(|ticket| (ticket.class, ticket.data));
        let ticket = |class: &str, data: &'static str| Ok((class.to_owned(), data.into()));
        assert_eq!(read("aa.bb.cc"), ticket("jwt", "aa.bb.cc"));
        assert_eq!(read("“aa.bb.cc”,"), ticket("jwt", "aa.bb.cc"));
        assert_eq!(read("quote=abc=="), ticket("quote", "abc=="));
        for bad in ["", "=x", "quote="] {
            assert!(read(bad).is_err(), "{bad:?}");
        }
        let key = SecretKey::generate();
        let text = HEXLOWER_PERMISSIVE.encode(&key.to_bytes());
        assert_eq!(
            parse_secret_key(&text).map(|key| key.peer()),
            Ok(key.peer())
        );
        assert!(parse_secret_key(&text[1..]).is_err() && parse_secret_key("").is_err());
    }

    #[test]
    fn commas_separate_peers_and_addresses() {
        let a = SecretKey::generate().peer();
        let b = SecretKey::generate().peer();
        let first = PeerAddr::new(a)
            .with_ip("127.0.0.1:1".parse().unwrap())
            .with_ip("[::1]:2".parse().unwrap());
        let lists = [
            format!("{first},{b}, "),
            format!("\"{first}\", <{b}>"),
            format!("“{first},{b}”"),
        ];
        for text in lists {
            let list = text.parse::<PeerList>().unwrap();
            let peers = [first.clone(), PeerAddr::new(b)].map(Start::Peer);
            assert_eq!(list.0, peers, "{text}");
        }
        assert_eq!("".parse::<PeerList>(), Ok(PeerList(Vec::new())));
        let hosts = ["127.0.0.1:1", "node-0.mosaik:2"].map(|host| Start::Host(host.into()));
        assert_eq!(
            "127.0.0.1:1,node-0.mosaik:2".parse(),
            Ok(PeerList(hosts.into()))
        );
        assert!("127.0.0.1".parse::<PeerList>().is_err());
    }
}
