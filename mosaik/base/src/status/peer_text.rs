//! Peer ids as hexadecimal text, for `#[serde(with)]`. The id's own serde form is an array of bytes.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use crate::id::PeerId;

/// A value that consists of peer ids.
pub trait Peers: Sized {
    type Text: Serialize + for<'de> Deserialize<'de>;

    fn to_text(&self) -> Self::Text;

    fn from_text(text: Self::Text) -> Option<Self>;
}

/// Writes the ids of peers as text, for `#[serde(with)]`.
pub fn serialize<P: Peers, S: Serializer>(peers: &P, serializer: S) -> Result<S::Ok, S::Error> {
    peers.to_text().serialize(serializer)
}

pub(crate) fn deserialize<'de, P: Peers, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<P, D::Error> {
    let text = P::Text::deserialize(deserializer)?;
    P::from_text(text).ok_or_else(|| D::Error::custom("a peer id must have 64 hexadecimal digits"))
}

impl Peers for PeerId {
    type Text = String;

    fn to_text(&self) -> String {
        self.to_string()
    }

    /// Skips the curve check of `parse`, which would dominate the time to read a status.
    fn from_text(text: String) -> Option<Self> {
        let bytes = data_encoding::HEXLOWER.decode(text.as_bytes()).ok()?;
        Some(Self::from_bytes(bytes.try_into().ok()?))
    }
}

impl Peers for Option<PeerId> {
    type Text = Option<String>;

    fn to_text(&self) -> Self::Text {
        self.as_ref().map(Peers::to_text)
    }

    fn from_text(text: Self::Text) -> Option<Self> {
        text.map_or(Some(None), |text| PeerId::from_text(text).map(Some))
    }
}

impl Peers for Vec<PeerId> {
    type Text = Vec<String>;

    fn to_text(&self) -> Self::Text {
        self.iter().map(Peers::to_text).collect()
    }

    fn from_text(text: Self::Text) -> Option<Self> {
        text.into_iter().map(PeerId::from_text).collect()
    }
}
