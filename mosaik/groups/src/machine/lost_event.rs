//! Carries the reason for a lost event to the caller, behind the outputs of its commands.
//!
//! The command must not fail, because members with an older program and stored logs apply it.

/// Longest reason, in bytes.
const MAX_REASON: usize = 1024;

/// Follows the reason and its length. The bytes are arbitrary, so that no output ends with them.
const MARK: [u8; 16] = *b"\xf3\x8c\x1b\xd7\x62\xae\x05\x99\xc4\x3e\xe1\x70\x2d\xb8\x56\xfa";

pub(super) fn append(why: &str, outputs: &mut Vec<u8>) {
    let why = &why[..why.floor_char_boundary(MAX_REASON)];
    outputs.extend(why.bytes());
    outputs.extend((why.len() as u16).to_le_bytes());
    outputs.extend(MARK);
}

/// Returns the reason behind the outputs, if there is one.
#[inline]
pub fn find(outputs: &[u8]) -> Option<&str> {
    let (rest, len) = outputs.strip_suffix(&MARK)?.split_last_chunk()?;
    let start = rest.len().checked_sub(u16::from_le_bytes(*len).into())?;
    str::from_utf8(&rest[start..]).ok()
}
