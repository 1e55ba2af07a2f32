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
use mosaik_base::rt;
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
use crate::tickets::required::unix;

/// The public key of the Intel SGX Root CA. `dcap-qvl` holds that certificate, but does not export it.
const INTEL_ROOT_KEY: &str = "040BA9C4C0C0C86193A3FE23D6B02CDA10A8BBD4E88E48B4458561A36E705525F5\
    67918E2EDC88E40D860BD0CC4EE26AACC988E505A953558C453F6B0904AE7394";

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
        let root_key = match root.as_deref().map(Certificate::from_der) {
            Some(root) => key_of(&root.context("the root is no certificate in DER")?).to_vec(),
            None => HEXUPPER.decode(INTEL_ROOT_KEY.as_bytes())?,
        };
        let documents: Vec<QuoteCollateralV3> = match json.trim_ascii_start().first() {
            Some(b'[') => serde_json::from_slice(json)?,
            _ => vec![serde_json::from_slice(json)?],
        };
        let mut models = Vec::<Model>::new();
        let mut reader = Reader {
            root_key,
            dates: Vec::new(),
        };
        for document in documents {
            let model = reader.model(document)?;
            let is_new = models.iter().all(|known| known.fmspc != model.fmspc);
            ensure!(is_new, "it lists the FMSPC {} twice", model.fmspc);
            models.push(model);
        }
        let common = reader
            .dates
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

/// Checks documents up to the root before any quote needs them, because a wrong download would disconnect all peers.
struct Reader {
    root_key: Vec<u8>,
    /// The validity of each document and certificate that has been read.
    dates: Vec<Range<DateTime>>,
}

impl Reader {
    fn model(&mut self, mut collateral: QuoteCollateralV3) -> Result<Model> {
        // This chain belongs to one machine, and would override the chain in the quotes of all other machines.
        collateral.pck_certificate_chain = None;
        let tcb: TcbInfo = serde_json::from_str(&collateral.tcb_info).context("`tcb_info`")?;
        let qe: QeIdentity =
            serde_json::from_str(&collateral.qe_identity).context("`qe_identity`")?;
        ensure!(tcb.id == "TDX", "it is for {}, not for TDX", tcb.id);
        ensure!(
            qe.id == "TD_QE",
            "`qe_identity` is for {}, not for TD_QE",
            qe.id
        );
        self.dates
            .push(tcb.issue_date.parse()?..tcb.next_update.parse()?);
        self.dates
            .push(qe.issue_date.parse()?..qe.next_update.parse()?);
        self.check_text(
            &collateral.tcb_info,
            &collateral.tcb_info_signature,
            &collateral.tcb_info_issuer_chain,
        )
        .context("`tcb_info` is damaged")?;
        self.check_text(
            &collateral.qe_identity,
            &collateral.qe_identity_signature,
            &collateral.qe_identity_issuer_chain,
        )
        .context("`qe_identity` is damaged")?;
        let chain = &collateral.pck_crl_issuer_chain;
        self.check_crl(&collateral.pck_crl, chain)
            .context("`pck_crl` is damaged")?;
        self.check_crl(&collateral.root_ca_crl, chain)
            .context("`root_ca_crl` is damaged")?;
        Ok(Model {
            fmspc: tcb.fmspc.to_uppercase(),
            collateral,
        })
    }

    fn check_text(&mut self, text: &str, signature: &[u8], chain: &str) -> Result<()> {
        let signature = Signature::from_slice(signature)?.to_der();
        self.check_signature(text.as_bytes(), signature.as_bytes(), chain)
    }

    fn check_crl(&mut self, der: &[u8], chain: &str) -> Result<()> {
        let crl = CertificateList::<Rfc5280>::from_der(der)?;
        let list = &crl.tbs_cert_list;
        let next_update = list.next_update.context("it has no expiry")?;
        self.dates
            .push(list.this_update.to_date_time()..next_update.to_date_time());
        self.check_signature(&list.to_der()?, crl.signature.raw_bytes(), chain)
    }

    /// The root certifies the signer of each document directly.
    fn check_signature(&mut self, signed: &[u8], signature: &[u8], chain: &str) -> Result<()> {
        for block in pem::parse_many(chain)? {
            let signer = Certificate::from_der(block.contents())?;
            if has_signed(key_of(&signer), signed, signature) {
                let body = signer.tbs_certificate();
                let seal = signer.signature().raw_bytes();
                let is_certified = has_signed(&self.root_key, &body.to_der()?, seal);
                ensure!(is_certified, "its signer belongs to another root CA");
                let validity = body.validity();
                self.dates
                    .push(validity.not_before.to_date_time()..validity.not_after.to_date_time());
                return Ok(());
            }
        }
        Err(anyhow!("its signature fits no certificate of its chain"))
    }
}

fn key_of(certificate: &Certificate) -> &[u8] {
    let key = certificate.tbs_certificate().subject_public_key_info();
    key.subject_public_key.raw_bytes()
}

/// The signature is in DER.
fn has_signed(key: &[u8], signed: &[u8], signature: &[u8]) -> bool {
    RingCrypto::sig_algo()
        .verify_signature(key, signed, signature)
        .is_ok()
}
