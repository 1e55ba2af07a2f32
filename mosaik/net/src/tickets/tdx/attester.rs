//! Turns the quotes of a source into tickets.

use std::{
    fmt, io,
    sync::Arc,
    time::{Duration, SystemTime},
};

use dcap_qvl::quote::Quote;
use mosaik_base::{
    error_text::{ErrorText, error_text},
    id::{NetworkId, PeerId},
    rt,
};

use super::{
    error::TdxError,
    ticket::{Claim, Holder, MAX_LIFETIME, MAX_QUOTE},
};
use crate::discovery::{AccessTicket, network_digest};

const DEFAULT_LIFETIME: Duration = Duration::from_secs(3600);
const MIN_LIFETIME: Duration = Duration::from_secs(1);

/// Makes TDX quotes. [`ConfigFs`](super::ConfigFs) asks the kernel. Implement this trait to ask a guest agent instead.
pub trait QuoteSource: Send + Sync + 'static {
    /// Returns a quote of version 4 or 5 that holds `report_data` and the platform's certificates.
    ///
    /// The call may block, but needs a time limit of its own. A node makes one call at a time.
    ///
    /// # Errors
    /// Fails if no quote can be made.
    fn quote(&self, report_data: &[u8; 64]) -> io::Result<Vec<u8>>;
}

/// Vouches for the key of a node in a TDX guest. Give it to `Builder::attest`.
#[derive(Clone)]
#[must_use = "give it to `Builder::attest`"]
pub struct Attester {
    source: Arc<dyn QuoteSource>,
    #[doc(hidden)]
    pub lifetime: Duration,
    #[doc(hidden)]
    pub is_disk_sealed: bool,
}

impl Attester {
    /// Takes quotes from `source`.
    pub fn new(source: impl QuoteSource) -> Self {
        Self {
            source: Arc::new(source),
            lifetime: DEFAULT_LIFETIME,
            is_disk_sealed: false,
        }
    }

    /// Sets how long a ticket lasts, from a second to a day. The node renews its ticket after half that time. Default: an hour.
    pub fn lifetime(mut self, lifetime: Duration) -> Self {
        self.lifetime = lifetime;
        self
    }

    /// Declares that only allowed images can read or change the data directory. The node cannot check that. Default: a
    /// node with a data directory does not start.
    pub fn sealed_disk(mut self) -> Self {
        self.is_disk_sealed = true;
        self
    }

    /// Returns a new ticket and its expiry.
    #[doc(hidden)]
    pub async fn issue(
        &self,
        network: NetworkId,
        peer: PeerId,
    ) -> Result<(AccessTicket, SystemTime), TdxError> {
        if !(MIN_LIFETIME..=MAX_LIFETIME).contains(&self.lifetime) {
            return Err(TdxError::Lifetime);
        }
        let network = network_digest(&network);
        let expiry_ms = rt::unix_millis() + self.lifetime.as_millis() as u64;
        let report_data = Holder { network, peer }.report_data(expiry_ms);
        let source = self.source.clone();
        let quote = rt::compute(move || rt::caught(|| checked_quote(&*source, &report_data)));
        let quote = quote
            .await
            .unwrap_or_else(|_| Err("the source panicked".into()));
        let quote = quote.map_err(|why| TdxError::Source(why.into()))?.into();
        let claim = Claim { expiry_ms, quote };
        Ok((claim.encode(), claim.expiry()))
    }
}

/// A useless quote must not replace a ticket that is still valid.
fn checked_quote(source: &dyn QuoteSource, report_data: &[u8; 64]) -> Result<Vec<u8>, ErrorText> {
    let bytes = source.quote(report_data).map_err(ErrorText::of)?;
    if bytes.len() > MAX_QUOTE {
        return Err(error_text!("the quote has more than {MAX_QUOTE} bytes"));
    }
    let quote = Quote::parse(&bytes).map_err(|error| format!("the quote is damaged: {error}"))?;
    if quote
        .report
        .as_td10()
        .is_none_or(|report| report.report_data != *report_data)
    {
        return Err("the answer is no TDX quote with the requested data".into());
    }
    if quote.raw_cert_chain().is_err() {
        return Err(
            "the quote lacks the platform's certificates; check the host's quoting service".into(),
        );
    }
    Ok(bytes)
}

impl fmt::Debug for Attester {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Attester")
            .field("lifetime", &self.lifetime)
            .field("is_disk_sealed", &self.is_disk_sealed)
            .finish_non_exhaustive()
    }
}
