//! Finds the node's own tickets that expire soon. Only JSON Web Tokens reveal their expiry without a validator.

use mosaik_base::compact::VecMap;

use super::AccessTicket;
use crate::discovery::TokenClaims;

/// A token expires soon in the last tenth of its life, but at most for this many seconds.
const LONGEST_WARNING: f64 = 24.0 * 3600.0;
/// A token without `iat` expires soon in its last 60 seconds.
const DEFAULT_WARNING: f64 = 60.0;

struct Times {
    iat: Option<f64>,
    exp: f64,
}

/// Lists each class whose last ticket expires soon, and whether that ticket has expired. `now` is in Unix seconds.
pub fn expiring(tickets: &[AccessTicket], now: f64) -> Vec<(&str, bool)> {
    let mut last: VecMap<&str, Times> = VecMap::new();
    for ticket in tickets {
        let claims = TokenClaims::read(ticket);
        let (iat, exp) = claims.map_or((None, f64::INFINITY), |claims| {
            (claims.issued, claims.expires)
        });
        let times = Times { iat, exp };
        if last
            .get(&*ticket.class)
            .is_none_or(|known| known.exp < times.exp)
        {
            last.insert(&ticket.class, times);
        }
    }
    let soon = last.into_iter().filter(|(_, Times { iat, exp })| {
        let warning = iat.map_or(DEFAULT_WARNING, |iat| {
            ((exp - iat) / 10.0).clamp(0.0, LONGEST_WARNING)
        });
        exp - warning <= now
    });
    soon.map(|(class, times)| (class, times.exp <= now))
        .collect()
}

#[cfg(test)]
mod tests {
    use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};

    use super::*;

    #[track_caller]
    fn check(claims: &[&str], now: f64, expected: Option<bool>) {
        let ticket = |claims| AccessTicket {
            class: "jwt".into(),
            data: format!("e30.{}.c2ln", BASE64.encode(claims)).into(),
        };
        let tickets: Vec<_> = claims.iter().map(ticket).collect();
        assert_eq!(
            expiring(&tickets, now),
            Vec::from_iter(expected.map(|has_expired| ("jwt", has_expired)))
        );
    }

    #[test]
    fn last_ticket_of_a_class_decides() {
        let first = r#"{"iat":0,"exp":1000}"#;
        let renewed = r#"{"iat":900,"exp":1900}"#;
        check(&[first], 899.0, None);
        check(&[first], 900.0, Some(false));
        check(&[first], 1000.0, Some(true));
        check(&[renewed, first], 1000.0, None);
        check(&[r#"{"exp":1000}"#], 950.0, Some(false));
        check(&[first, "no claims"], 2000.0, None);
    }
}
