//! Tickets: their renewal, the time until they work, the tokens of identity providers, and secrets in `Debug`.

mod access;
mod admission;
mod attestation;
mod printing;
mod providers;
mod renewal;
mod requirements;

use std::time::Duration;

use mosaik::tickets::{AccessTicket, Algorithm, Jwt, JwtIssuer};
use mosaik_tests::Fleet;

const SECRET: &str = "sesame-of-the-tickets-0123456789abcdef";
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);

fn validator() -> Jwt {
    Jwt::secret(Algorithm::Hs256, SECRET).unwrap()
}

fn issuer() -> JwtIssuer {
    JwtIssuer::secret(Algorithm::Hs256, SECRET).unwrap()
}

fn give(fleet: &Fleet, at: usize, issuer: JwtIssuer, valid_for: Duration) -> AccessTicket {
    let ticket = issuer.issue(fleet.hosts[at].peer(), valid_for).unwrap();
    fleet.nodes[at]
        .discovery()
        .add_ticket(ticket.clone())
        .unwrap();
    ticket
}

fn opaque(class: &str, data: impl Into<Vec<u8>>) -> AccessTicket {
    AccessTicket {
        class: class.into(),
        data: data.into().into(),
    }
}

#[mosaik::stream(name = "ticketed-trades", retain = "1h", join = tag("ticketed-storage"))]
struct Trade(u64);
