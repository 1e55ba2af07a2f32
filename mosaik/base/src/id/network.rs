//! Network ids, which are either derived from a name or random and unguessable.

use std::str::FromStr;

use data_encoding::HEXLOWER_PERMISSIVE;

use super::{NetworkId, addr::unquoted, digest, name_digest, random_bytes};

/// Length of an id in bytes.
const LEN: usize = 32;
/// Number of random bytes at the start of a random id: 192 bits. The rest is a checksum, which
/// distinguishes a printed id from a name.
const RANDOM_LEN: usize = 24;

impl NetworkId {
    /// Generates an unguessable id, so that only machines that are given the id can join the
    /// network.
    ///
    /// Each call creates a different network, so generate the id once and print it. Then give the
    /// text to every machine, for example in an environment variable. The text is enough to join,
    /// so treat it like a password.
    ///
    /// ```
    /// use mosaik::NetworkId;
    ///
    /// let id = NetworkId::random();
    /// println!("{id}"); // 64 hexadecimal digits
    /// # assert_eq!(NetworkId::from(id.to_string()), id);
    /// ```
    ///
    /// On each machine, use the text instead of a network name:
    ///
    /// ```no_run
    /// # use mosaik::*;
    /// # async fn run() -> anyhow::Result<()> {
    /// let id = std::env::var("MOSAIK_NETWORK")?;
    /// let network = Network::builder(id).build().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// `mosaik beacon --new` does the same from a shell.
    ///
    /// # Panics
    /// Panics if the operating system cannot provide random numbers.
    pub fn random() -> Self {
        let mut id = random_bytes();
        let sum = checksum(&id);
        id[RANDOM_LEN..].copy_from_slice(&sum);
        Self(id)
    }

    /// Whether strangers may guess the id, because it does not come from [`random`](Self::random).
    #[doc(hidden)]
    pub fn is_named(&self) -> bool {
        !is_random(&self.0)
    }
}

impl FromStr for NetworkId {
    type Err = ParseNetworkIdError;

    /// Parses the 64 hexadecimal digits of a printed id, ignoring surrounding quotes, angle
    /// brackets, commas and white space. To convert a name, use [`from_name`](Self::from_name).
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        read(text).map(Self).ok_or(ParseNetworkIdError)
    }
}

/// The text is not a printed [`NetworkId`]. The error omits the text, which may contain most of a
/// secret id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "not a network id: copy all of its 64 hexadecimal digits, or use `NetworkId::from_name` for a name"
)]
#[non_exhaustive]
pub struct ParseNetworkIdError;

/// Hashes a network name under `context`. If `name` is a printed random id, returns that id
/// instead.
pub(super) fn named_digest(context: &str, name: &str) -> [u8; LEN] {
    let printed = read(name).filter(is_random);
    printed.unwrap_or_else(|| name_digest(context, name))
}

/// Parses a printed id, whether random or derived from a name.
fn read(text: &str) -> Option<[u8; LEN]> {
    let bytes = HEXLOWER_PERMISSIVE.decode(unquoted(text).as_bytes());
    bytes.ok()?.try_into().ok()
}

/// Whether [`NetworkId::random`] generated the id. The digest of a name passes this check with
/// probability 2⁻⁶⁴.
fn is_random(id: &[u8; LEN]) -> bool {
    id[RANDOM_LEN..] == checksum(id)
}

fn checksum(id: &[u8; LEN]) -> [u8; LEN - RANDOM_LEN] {
    let digest = digest("mosaik/network/random/1", &id[..RANDOM_LEN]);
    std::array::from_fn(|i| digest[i])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_random_id_is_accepted_as_name() {
        let id = NetworkId::random();
        assert_ne!(id, NetworkId::random());
        let text = id.to_string();
        for text in [&text, &text.to_uppercase(), &format!(" \"{text}\",\r\n")] {
            assert_eq!(text.parse::<NetworkId>(), Ok(id), "{text}");
            assert_eq!(NetworkId::from(text), id, "{text}");
            assert_eq!(NetworkId::from_name(text), id, "{text}");
        }
        assert!(!id.is_named() && !NetworkId::from(text).is_named());
    }

    #[test]
    fn other_text_is_hashed_as_name() {
        let digest = |name: &str| blake3::derive_key("mosaik/network/1", name.as_bytes());
        let printed = NetworkId::from_name("my-app").to_string();
        let mut mistyped = NetworkId::random().to_string();
        let last = if mistyped.ends_with('0') { "1" } else { "0" };
        mistyped.replace_range(63.., last);
        for name in ["", "my-app", &printed, &mistyped, &mistyped[1..]] {
            let id = NetworkId::from(name);
            assert_eq!(id.as_bytes(), &digest(name), "{name}");
            assert!(id.is_named(), "{name}");
        }
    }

    #[test]
    fn every_id_prints_and_parses() {
        for id in [NetworkId::from_name("my-app"), NetworkId::random()] {
            assert_eq!(id.to_string().parse::<NetworkId>(), Ok(id));
        }
        let text = NetworkId::random().to_string();
        for bad in ["", "my-app", &text[1..], &format!("{text}0")] {
            let error = bad.parse::<NetworkId>().unwrap_err().to_string();
            assert!(error.contains("64 hexadecimal digits"), "{error}");
            assert!(bad.is_empty() || !error.contains(bad), "{error}");
        }
    }

    #[test]
    fn id_from_raw_bytes_counts_as_a_name() {
        let bytes = random_bytes();
        assert!(NetworkId::from_bytes(bytes).is_named());
        let random = NetworkId::random();
        assert!(!NetworkId::from_bytes(*random.as_bytes()).is_named());
    }
}
