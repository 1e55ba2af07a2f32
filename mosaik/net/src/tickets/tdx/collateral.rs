//! Replaceable collateral, with a cache of the verdicts that rest on it.
//!
//! Every cached verdict rests on the current collateral: a replacement verifies all cached quotes again, and then swaps
//! collateral and verdicts together. So a good peer sees no gap, and a revoked platform gets no grace.

use std::{
    fmt,
    sync::{Arc, Mutex, Weak},
    time::{Duration, SystemTime},
};

use mosaik_base::{
    compact::VecMap,
    rt::{self, Tasks, lock},
};

use super::{
    error::TdxError,
    guest::Guest,
    platforms::Platforms,
    ticket::{Claim, Holder},
};
use crate::tickets::{
    Rejection,
    required::{now, unix},
};

/// Maximum number of peers in the cache.
const MAX_HOLDERS: usize = 4096;
/// A refused quote is verified again after this time, because the cause may have been this node's clock.
const REFUSAL_LIFETIME: Duration = Duration::from_secs(30);

/// Intel's signed revocation lists and platform ratings, which the verifier supplies. Clones share the documents and a
/// cache of verdicts, so a program needs only one value.
///
/// Intel's documents last 30 days. Once they expire, all peers are refused. The node's health warns two days earlier.
#[derive(Clone)]
pub struct Collateral(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    /// Lets one verification or replacement run at a time. Validators never wait for this lock.
    turn: tokio::sync::Mutex<()>,
}

struct State {
    platforms: Arc<Platforms>,
    revision: u64,
    verdicts: VecMap<Holder, Arc<Verdict>>,
    /// Each task owns its request, so a cancelled task leaves only a dead reference.
    in_flight: VecMap<Holder, Weak<Request>>,
}

/// A ticket to verify.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Request {
    pub(super) holder: Holder,
    /// The holder's incarnation.
    pub(super) boot: u64,
    pub(super) claim: Claim,
}

/// Whether a quote is genuine and bound to its holder. No policy has been applied.
pub(super) struct Verdict {
    pub(super) request: Request,
    pub(super) guest: Result<Guest, TdxError>,
    at: SystemTime,
}

impl Collateral {
    /// Reads collateral in the JSON form of `dcap_qvl::QuoteCollateralV3`. For several platform models (FMSPC), give
    /// an array. Quotes are verified up to Intel's root certificate, which is built in.
    ///
    /// # Errors
    /// Fails if a document is missing, damaged, under another root or not for TDX, or if a model is listed twice.
    pub fn from_json(json: impl AsRef<[u8]>) -> Result<Self, TdxError> {
        Platforms::parse(json.as_ref(), None).map(Self::new)
    }

    /// Like [`from_json`](Self::from_json), but trusts this certificate in DER instead of Intel's root. The owner of its
    /// key can forge any quote.
    ///
    /// # Errors
    /// Also fails if `root` is no certificate.
    pub fn with_test_root(json: impl AsRef<[u8]>, root: &[u8]) -> Result<Self, TdxError> {
        Platforms::parse(json.as_ref(), Some(root.to_vec())).map(Self::new)
    }

    fn new(platforms: Platforms) -> Self {
        let state = State {
            platforms: Arc::new(platforms),
            revision: 0,
            verdicts: VecMap::new(),
            in_flight: VecMap::new(),
        };
        Self(Arc::new(Shared {
            state: Mutex::new(state),
            turn: tokio::sync::Mutex::new(()),
        }))
    }

    /// Replaces all documents, and verifies the quotes of known peers again. Peers that still pass stay connected. The
    /// other peers are disconnected within about a second.
    ///
    /// # Errors
    /// Fails like [`from_json`](Self::from_json), and if the new documents are not valid now. After an error or a
    /// cancellation, the old documents stay.
    pub async fn replace(&self, json: impl AsRef<[u8]>) -> Result<(), TdxError> {
        let json = json.as_ref().to_vec();
        let _turn = self.0.turn.lock().await;
        let root = self.platforms().root.clone();
        let now = now();
        let mut verdicts = lock(&self.0.state).verdicts.clone();
        let renewed = rt::compute(move || {
            let platforms = Platforms::parse(&json, root)?;
            if !platforms.dates.contains(&now) {
                let [from, to, now] =
                    [&platforms.dates.start, &platforms.dates.end, &now].map(unix);
                let why = format!("it is valid from {from} to {to}, but now is {now} (Unix time)");
                return Err(TdxError::Collateral(why));
            }
            verdicts.retain(|_, verdict| verdict.request.claim.expiry() > now);
            for verdict in verdicts.values_mut() {
                *verdict = verdict.request.verify(&platforms, now);
            }
            Ok((Arc::new(platforms), verdicts))
        });
        let renewed = renewed.await?;
        let mut state = lock(&self.0.state);
        (state.platforms, state.verdicts) = renewed;
        state.revision += 1;
        Ok(())
    }

    /// The time at which the first document expires.
    pub fn expires(&self) -> SystemTime {
        self.platforms().dates.end
    }

    /// Verifies a bare quote on this thread, for example to read the registers of a new image. Any image passes, and so
    /// does an outdated platform: see [`Guest::status`].
    ///
    /// # Errors
    /// Fails if the quote is not genuine at `now`, if its platform is unknown or revoked, or if its guest can be debugged.
    pub fn inspect(&self, quote: &[u8], now: SystemTime) -> Result<Guest, TdxError> {
        self.platforms().verify(quote, now)
    }

    pub(super) fn revision(&self) -> u64 {
        lock(&self.0.state).revision
    }

    /// Returns the holder's latest verdict without waiting. If that verdict does not answer `request`, a task verifies
    /// the request.
    pub(super) fn verdict(
        &self,
        request: &Request,
        now: SystemTime,
    ) -> Result<Arc<Verdict>, Rejection> {
        let latest = lock(&self.0.state).verdicts.get(&request.holder).cloned();
        if latest
            .as_ref()
            .is_none_or(|verdict| verdict.request != *request || verdict.is_old_refusal(now))
        {
            self.start(Arc::new(request.clone()), now)?;
        }
        latest.ok_or(Rejection::Pending)
    }

    fn start(&self, request: Arc<Request>, now: SystemTime) -> Result<(), Rejection> {
        // A thread without a runtime only reads a status. Admission always runs in a task.
        let has_runtime = tokio::runtime::Handle::try_current().is_ok();
        if !has_runtime || !lock(&self.0.state).reserve(&request, now)? {
            return Ok(());
        }
        let this = self.clone();
        let tasks = Tasks::current().unwrap_or_else(|| Tasks::new(tracing::Span::none()));
        tasks.spawn(async move {
            let _turn = this.0.turn.lock().await;
            let platforms = this.platforms();
            let asked = request.clone();
            // The collateral may have been issued while this task waited for its turn.
            let now = now.max(self::now());
            let verdict = rt::compute(move || asked.verify(&platforms, now)).await;
            lock(&this.0.state).verdicts.insert(request.holder, verdict);
        });
        Ok(())
    }

    fn platforms(&self) -> Arc<Platforms> {
        lock(&self.0.state).platforms.clone()
    }
}

impl State {
    /// Notes the request as in flight. Returns false if its holder has another request in flight.
    fn reserve(&mut self, request: &Arc<Request>, now: SystemTime) -> Result<bool, Rejection> {
        self.in_flight
            .retain(|_, request| request.strong_count() > 0);
        if self.in_flight.contains_key(&request.holder) {
            return Ok(false);
        }
        if !self.verdicts.contains_key(&request.holder) {
            self.verdicts.retain(|_, verdict| {
                verdict.request.claim.expiry() > now && !verdict.is_old_refusal(now)
            });
            if self.verdicts.len() + self.in_flight.len() >= MAX_HOLDERS {
                let why = format!("the verifier already knows {MAX_HOLDERS} attested peers");
                return Err(Rejection::Invalid(why));
            }
        }
        self.in_flight
            .insert(request.holder, Arc::downgrade(request));
        Ok(true)
    }
}

impl Request {
    fn verify(&self, platforms: &Platforms, now: SystemTime) -> Arc<Verdict> {
        let bound = self.holder.report_data(self.claim.expiry_ms);
        let guest = match platforms.verify(&self.claim.quote, now) {
            Ok(guest) if guest.report_data != bound => Err(TdxError::Quote(
                "it vouches for another peer, network or expiry".into(),
            )),
            verified => verified,
        };
        Arc::new(Verdict {
            request: self.clone(),
            guest,
            at: now,
        })
    }
}

impl Verdict {
    fn is_old_refusal(&self, now: SystemTime) -> bool {
        let age = now
            .duration_since(self.at)
            .unwrap_or_else(|error| error.duration());
        self.guest.is_err() && age >= REFUSAL_LIFETIME
    }
}

impl fmt::Debug for Collateral {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Collateral")
            .field("expires", &self.expires())
            .finish_non_exhaustive()
    }
}
