//! Decides which tickets may enter this node's entry, and which leave it, so that renewals never fill the entry.
//!
//! The holder may have no validator. Only a JSON Web Token reveals its expiry without a validator, so other
//! tickets leave by age, and only if the entry is full. Times are Unix seconds.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
use mosaik_base::{id::PeerId, rt};
use serde_json::{Map, Value};

use super::proto::entry::{AccessTicket, EntryError, MAX_TICKETS};

/// The time after its expiry for which validators accept a token by default.
const LEEWAY: f64 = 5.0;
/// Beyond this many bytes, tickets take the room of topics and groups.
const MAX_BYTES: usize = 46 * 1024;

/// The unverified claims of a JSON Web Token.
pub(crate) struct TokenClaims {
    pub(crate) issued: Option<f64>,
    /// Infinite for a token without `exp`.
    pub(crate) expires: f64,
    begins: f64,
    /// The claims that a renewal keeps.
    grant: Map<String, Value>,
}

impl TokenClaims {
    /// Returns `None` for any other kind of ticket.
    pub(crate) fn read(ticket: &AccessTicket) -> Option<Self> {
        let claims = ticket.data.split(|byte| *byte == b'.').nth(1)?;
        let mut grant: Map<_, _> = serde_json::from_slice(&BASE64.decode(claims).ok()?).ok()?;
        grant.remove("jti");
        let mut time = |name: &str| grant.remove(name)?.as_f64();
        Some(Self {
            issued: time("iat"),
            expires: time("exp").unwrap_or(f64::INFINITY),
            begins: time("nbf").unwrap_or(0.0),
            grant,
        })
    }

    fn is_current(&self, now: f64) -> bool {
        (self.begins..self.expires).contains(&now)
    }

    fn renews(&self, old: &Self) -> bool {
        self.grant == old.grant && self.expires >= old.expires
    }
}

/// Fails if one of the tickets is a token that was issued to another node. Every peer would reject that token.
///
/// The subject of a token can also be an account whose name looks like a peer id. Another claim then names the holder.
pub(super) fn check_holder(tickets: &[AccessTicket], own: PeerId) -> Result<(), EntryError> {
    for (_, class, TokenClaims { grant, .. }) in tokens(tickets) {
        let subject = grant.get("sub").and_then(Value::as_str);
        if let Some(Ok(subject)) = subject.map(str::parse::<PeerId>)
            && !grant.values().any(|claim| names(claim, own))
        {
            return Err(EntryError::ForeignToken {
                class: class.into(),
                subject,
                own,
            });
        }
    }
    Ok(())
}

/// Whether a claim holds the peer's id, at any depth.
fn names(claim: &Value, peer: PeerId) -> bool {
    match claim {
        Value::String(text) => text.parse().is_ok_and(|named: PeerId| named == peer),
        Value::Array(elements) => elements.iter().any(|element| names(element, peer)),
        Value::Object(claims) => claims.values().any(|nested| names(nested, peer)),
        _ => false,
    }
}

/// Adds a ticket, and makes room for it if possible. `tickets` has the oldest ticket first.
///
/// Returns the removed tickets that may still be needed.
pub(super) fn add(tickets: &mut Vec<AccessTicket>, ticket: AccessTicket) -> Vec<AccessTicket> {
    if !tickets.contains(&ticket) {
        tickets.push(ticket);
    }
    remove_expired(tickets);
    let mut displaced = Vec::new();
    while is_overfull(tickets) {
        if let Some(at) = needless_token(tickets) {
            tickets.remove(at);
        } else if let Some(at) = oldest_opaque(tickets) {
            displaced.push(tickets.remove(at));
        } else {
            break;
        }
    }
    displaced
}

/// Removes the expired tokens of each class that has a current token. In other classes, an expired token stays as
/// the reason that refusals and health report.
pub(super) fn remove_expired(tickets: &mut Vec<AccessTicket>) {
    let tokens = tokens(tickets);
    let now = now();
    let expired = tokens.iter().filter(|(_, class, old)| {
        let mut current = tokens
            .iter()
            .filter(|(_, other, new)| other == class && new.is_current(now));
        old.expires <= now
            && current.any(|(.., new)| new.renews(old) || old.expires + LEEWAY <= now)
    });
    let expired: Vec<usize> = expired.map(|(at, ..)| *at).collect();
    for at in expired.into_iter().rev() {
        tickets.remove(at);
    }
}

fn is_overfull(tickets: &[AccessTicket]) -> bool {
    let bytes: usize = tickets.iter().map(|ticket| ticket.data.len()).sum();
    tickets.len() > MAX_TICKETS || bytes > MAX_BYTES
}

/// Finds a token that has expired or that a later token renews. The newest ticket is never chosen.
fn needless_token(tickets: &[AccessTicket]) -> Option<usize> {
    let tokens = tokens(tickets);
    let now = now();
    let needless = tokens.iter().find(|(at, class, old)| {
        let mut later = tokens
            .iter()
            .filter(|(place, other, _)| place > at && other == class);
        old.expires <= now || later.any(|(.., new)| new.is_current(now) && new.renews(old))
    });
    needless
        .map(|(at, ..)| *at)
        .filter(|at| at + 1 < tickets.len())
}

/// Among the tickets of unknown expiry, finds the ticket with the most successors in its class. A class keeps two
/// tickets, because the newest ticket may not be valid yet.
///
/// Only the largest class makes room for another class. The few tickets of a smaller class may all be needed.
fn oldest_opaque(tickets: &[AccessTicket]) -> Option<usize> {
    let successors = |at: &usize| {
        let later = tickets[at + 1..].iter();
        later
            .filter(|ticket| ticket.class == tickets[*at].class)
            .count()
    };
    let opaque = (0..tickets.len()).filter(|at| TokenClaims::read(&tickets[*at]).is_none());
    let added = tickets.last()?;
    let most = (0..tickets.len()).map(|at| successors(&at)).max()?;
    opaque
        .filter(|at| tickets[*at].class == added.class || successors(at) == most)
        .max_by_key(successors)
        .filter(|at| successors(at) >= 2)
}

/// The index, class and claims of each token.
fn tokens(tickets: &[AccessTicket]) -> Vec<(usize, &str, TokenClaims)> {
    let tickets = tickets.iter().enumerate();
    tickets
        .filter_map(|(at, ticket)| Some((at, &*ticket.class, TokenClaims::read(ticket)?)))
        .collect()
}

fn now() -> f64 {
    rt::unix_millis() as f64 / 1e3
}

#[cfg(test)]
mod tests {
    use mosaik_base::id::SecretKey;
    use serde_json::json;

    use super::*;

    #[test]
    fn token_is_foreign_only_if_no_claim_names_us() {
        let own = SecretKey::from_bytes([1; 32]).peer();
        let us = own.to_string();
        let other = SecretKey::from_bytes([2; 32]).peer().to_string();
        for (claims, is_foreign) in [
            (json!({ "sub": other }), true),
            (json!({ "sub": other, "peer": other }), true),
            (json!({ "sub": us }), false),
            (json!({ "sub": "account-7" }), false),
            (json!({ "sub": other, "peer": us }), false),
            (
                json!({ "sub": other, "node": { "ids": [other, us] } }),
                false,
            ),
        ] {
            let token = AccessTicket {
                class: "jwt".into(),
                data: format!("e30.{}.", BASE64.encode(claims.to_string())).into(),
            };
            assert_eq!(check_holder(&[token], own).is_err(), is_foreign, "{claims}");
        }
    }
}
