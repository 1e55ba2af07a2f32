//! Applies a policy to the cached verdicts on attested tickets.

use std::time::{Duration, SystemTime};

use mosaik_base::error_text::{ErrorText, error_text};

use super::{
    collateral::{Collateral, Request, Verdict},
    guest::TcbStatus,
    images::Images,
    ticket::{CLASS, Claim, Holder, MAX_LIFETIME},
};
use crate::{
    discovery::{AccessTicket, Entry},
    tickets::{Rejection, TicketValidator, Validity},
};

/// How far the clock of a guest may be ahead, if its tickets last a whole day.
const LEEWAY: Duration = Duration::from_secs(60);
/// How soon a peer is checked again while its renewed ticket is being verified.
const RECHECK: Duration = Duration::from_millis(100);

/// Admits a peer if an allowed image in a TDX guest has vouched for the peer's key. The class of the tickets is `tdx`.
///
/// The platform must be up to date. A guest that its host can debug, profile or migrate is always refused.
///
/// A task verifies each new quote. Meanwhile the peer's previous ticket counts, or else the answer is
/// [`Rejection::Pending`]. If a peer carries several attested tickets, only the last one counts.
#[derive(Clone, Debug)]
pub struct Tdx {
    collateral: Collateral,
    images: Images,
    statuses: Vec<TcbStatus>,
}

impl Tdx {
    /// Creates a validator. Keep clones of both arguments to replace their content later.
    pub fn new(collateral: Collateral, images: Images) -> Self {
        Self {
            collateral,
            images,
            statuses: vec![TcbStatus::UpToDate],
        }
    }

    /// Also admits platforms with this status. Default: only [`TcbStatus::UpToDate`].
    #[must_use]
    pub fn allow_status(mut self, status: TcbStatus) -> Self {
        self.statuses.push(status);
        self
    }

    /// Returns the time until which the verdict admits its holder.
    fn judge(&self, verdict: &Verdict, now: SystemTime) -> Result<SystemTime, ErrorText> {
        let guest = verdict.guest.as_ref().map_err(ToString::to_string)?;
        if guest.valid_until <= now {
            return Err("the verifier's collateral has expired".into());
        }
        if !self.statuses.contains(&guest.status) {
            return Err(error_text!(
                "its platform has the status {:?}",
                guest.status
            ));
        }
        self.images.check(guest)?;
        Ok(guest.valid_until.min(verdict.request.claim.expiry()))
    }
}

impl TicketValidator for Tdx {
    fn class(&self) -> &str {
        CLASS
    }

    fn validate(
        &self,
        ticket: &AccessTicket,
        holder: &Entry,
        now: SystemTime,
    ) -> Result<Validity, Rejection> {
        let request = request(ticket, holder, now)?;
        let verdict = self.collateral.verdict(&request, now)?;
        let judged = self.judge(&verdict, now);
        if verdict.request == request {
            return judged
                .map(Validity::Until)
                .map_err(|why| Rejection::Invalid(why.into()));
        }
        match judged {
            // The previous ticket bridges a renewal. After a restart, the peer may run another image.
            Ok(end) if end > now && verdict.request.boot == request.boot => {
                Ok(Validity::Until(end.min(now + RECHECK)))
            }
            _ => Err(Rejection::Pending),
        }
    }

    fn keys_revision(&self) -> Option<u64> {
        Some(self.collateral.revision() + self.images.revision())
    }

    fn keys_expiry(&self) -> Option<SystemTime> {
        Some(self.collateral.expires())
    }
}

/// Makes the checks that need no cryptography.
fn request(ticket: &AccessTicket, entry: &Entry, now: SystemTime) -> Result<Request, Rejection> {
    let invalid = |why: &str| Rejection::Invalid(why.into());
    // The cache holds one verdict for each peer.
    let last = entry.tickets().iter().rfind(|ticket| ticket.class == CLASS);
    if last != Some(ticket) && entry.tickets().contains(ticket) {
        return Err(invalid("only the last attested ticket of a peer counts"));
    }
    let claim = Claim::decode(ticket).ok_or_else(|| invalid("it is no attested ticket"))?;
    if claim.expiry() <= now {
        return Err(Rejection::Expired(claim.expiry()));
    }
    if claim.expiry() > now + MAX_LIFETIME + LEEWAY {
        return Err(invalid("it expires in more than a day"));
    }
    let holder = Holder {
        network: entry.network_digest(),
        peer: entry.peer(),
    };
    Ok(Request {
        holder,
        boot: entry.boot(),
        claim,
    })
}
