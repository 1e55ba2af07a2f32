//! Reads the collateral of each platform model, and verifies quotes with it through `dcap-qvl`.

use std::{
    ops::Range,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, Result, anyhow, ensure};
use data_encoding::HEXUPPER;
use dcap_qvl::{
    QeIdentity, QuoteCollateralV3, QuotePolicy, TcbInfo, config::CryptoProvider as _,
    crypto::RingCrypto, intel, quote::Quote, verify::QuoteVerifier,
};
use p256::ecdsa::Signature;
use x509_cert::{
    Certificate,
    certificate::Rfc5280,
    crl::CertificateList,
    der::{DateTime, Decode as _, Encode as _},
};

use super::{
    error::TdxError,
    guest::{Guest, Measurement, TcbStatus},
};
use crate::{rt, tickets::required::unix};

/// One edition of the collateral.
pub(super) struct Platforms {
    /// The root certificate in DER. `None` stands for Intel's root.
    pub(super) root: Option<Vec<u8>>,
    /// The time in which all documents are valid.
    pub(super) dates: Range<SystemTime>,
    models: Vec<Model>,
}

struct Model {
    /// Intel's id of the platform model, in upper-case hexadecimal.
    fmspc: String,
    collateral: QuoteCollateralV3,
}

impl Platforms {
    pub(super) fn parse(json: &[u8], root: Option<Vec<u8>>) -> Result<Self, TdxError> {
        Self::read(json, root).map_err(|error| TdxError::Collateral(format!("{error:#}")))
    }

    fn read(json: &[u8], root: Option<Vec<u8>>) -> Result<Self> {
        if let Some(root) = &root {
            Certificate::from_der(root).context("the root is no certificate in DER")?;
        }
        let documents: Vec<QuoteCollateralV3> = match json.trim_ascii_start().first() {
            Some(b'[') => serde_json::from_slice(json)?,
            _ => vec![serde_json::from_slice(json)?],
        };
        let (mut models, mut dates) = (Vec::<Model>::new(), Vec::new());
        for document in documents {
            let model = Model::read(document, &mut dates)?;
            let is_new = models.iter().all(|known| known.fmspc != model.fmspc);
            ensure!(is_new, "it lists the FMSPC {} twice", model.fmspc);
            models.push(model);
        }
        let common = dates
            .into_iter()
            .reduce(|a, b| a.start.max(b.start)..a.end.min(b.end));
        let common = common.context("it lists no platform")?;
        Ok(Self {
            root,
            dates: UNIX_EPOCH + common.start.unix_duration()
                ..UNIX_EPOCH + common.end.unix_duration(),
            models,
        })
    }

    /// The quote comes from a peer, so a panic of a parser is only a refusal.
    pub(super) fn verify(&self, quote: &[u8], now: SystemTime) -> Result<Guest, TdxError> {
        rt::caught(|| self.guest(quote, unix(&now)))
            .unwrap_or_else(|_| Err(anyhow!("its verification panicked")))
            .map_err(|error| TdxError::Quote(format!("{error:#}")))
    }

    fn guest(&self, quote: &[u8], now: u64) -> Result<Guest> {
        let parsed = Quote::parse(quote).context("it is damaged")?;
        let fmspc = HEXUPPER.encode(&intel::quote_fmspc(&parsed)?);
        let model = self.models.iter().find(|model| model.fmspc == fmspc);
        let model = model.with_context(|| format!("the collateral lacks its FMSPC {fmspc}"))?;
        let verifier = (self.root.clone()).map_or_else(QuoteVerifier::new_prod, QuoteVerifier::new);
        // Each validator applies its own policy to the status and the registers.
        let policy = QuotePolicy::claims_only(now);
        let claims = (verifier.allow_debug(false)).verify_with_policy(
            quote,
            &model.collateral,
            now,
            &policy,
        )?;
        let report = claims.report.as_td10().context("it is no TDX quote")?;
        Ok(Guest {
            mrtd: Measurement(report.mr_td),
            rtmrs: [report.rt_mr0, report.rt_mr1, report.rt_mr2, report.rt_mr3].map(Measurement),
            mr_config_id: Measurement(report.mr_config_id),
            mr_owner: Measurement(report.mr_owner),
            mr_owner_config: Measurement(report.mr_owner_config),
            status: TcbStatus::of(claims.tcb.status).context("its platform is revoked")?,
            advisories: claims.tcb.advisory_ids,
            ppid: claims.platform.pck.ppid,
            report_data: report.report_data,
            valid_until: UNIX_EPOCH + Duration::from_secs(claims.earliest_expiration_date),
        })
    }
}

/// The validity of each document and certificate that has been read.
type Dates = Vec<Range<DateTime>>;

impl Model {
    /// Checks the signatures of the documents, because a damaged download would disconnect all peers. Their path to the
    /// root is checked with each quote.
    fn read(mut collateral: QuoteCollateralV3, dates: &mut Dates) -> Result<Self> {
        // This chain belongs to one machine, and would override the chain in the quotes of all other machines.
        collateral.pck_certificate_chain = None;
        let it = &collateral;
        let tcb: TcbInfo = serde_json::from_str(&it.tcb_info).context("`tcb_info`")?;
        let qe: QeIdentity = serde_json::from_str(&it.qe_identity).context("`qe_identity`")?;
        ensure!(tcb.id == "TDX", "it is for {}, not for TDX", tcb.id);
        dates.push(tcb.issue_date.parse()?..tcb.next_update.parse()?);
        dates.push(qe.issue_date.parse()?..qe.next_update.parse()?);
        check_text(
            &it.tcb_info,
            &it.tcb_info_signature,
            &it.tcb_info_issuer_chain,
            dates,
        )
        .context("`tcb_info` is damaged")?;
        check_text(
            &it.qe_identity,
            &it.qe_identity_signature,
            &it.qe_identity_issuer_chain,
            dates,
        )
        .context("`qe_identity` is damaged")?;
        let chain = &it.pck_crl_issuer_chain;
        check_crl(&it.pck_crl, chain, dates).context("`pck_crl` is damaged")?;
        check_crl(&it.root_ca_crl, chain, dates).context("`root_ca_crl` is damaged")?;
        Ok(Self {
            fmspc: tcb.fmspc.to_uppercase(),
            collateral,
        })
    }
}

fn check_text(text: &str, signature: &[u8], chain: &str, dates: &mut Dates) -> Result<()> {
    check_signature(
        text.as_bytes(),
        &Signature::from_slice(signature)?,
        chain,
        dates,
    )
}

fn check_crl(der: &[u8], chain: &str, dates: &mut Dates) -> Result<()> {
    let crl = CertificateList::<Rfc5280>::from_der(der)?;
    let list = &crl.tbs_cert_list;
    let next_update = list.next_update.context("it has no expiry")?;
    dates.push(list.this_update.to_date_time()..next_update.to_date_time());
    let signature = Signature::from_der(crl.signature.raw_bytes())?;
    check_signature(&list.to_der()?, &signature, chain, dates)
}

fn check_signature(
    signed: &[u8],
    signature: &Signature,
    chain: &str,
    dates: &mut Dates,
) -> Result<()> {
    for block in pem::parse_many(chain)? {
        let certificate = Certificate::from_der(block.contents())?;
        let signer = certificate.tbs_certificate();
        let key = signer
            .subject_public_key_info()
            .subject_public_key
            .raw_bytes();
        if RingCrypto::sig_algo()
            .verify_signature(key, signed, signature.to_der().as_bytes())
            .is_ok()
        {
            let validity = signer.validity();
            dates.push(validity.not_before.to_date_time()..validity.not_after.to_date_time());
            return Ok(());
        }
    }
    Err(anyhow!("its signature fits no certificate of its chain"))
}
