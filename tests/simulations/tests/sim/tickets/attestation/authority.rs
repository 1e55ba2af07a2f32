//! Plays Intel and its hardware: certificates, collateral and quotes under a test root.

use std::{io, sync::LazyLock, time::Duration};

use data_encoding::{BASE64, HEXLOWER};
use mosaik::tickets::tdx::{Attester, Collateral, Image, Measurement, QuoteSource};
use ring::{
    digest::{SHA256, digest},
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _},
};
use serde_json::{Value, json};
use x509_cert::der::{
    DateTime, Encode as _,
    asn1::{ObjectIdentifier, UintRef, UtcTime},
};

use super::{BEGIN, DAY};

static ROOT: LazyLock<Party> = LazyLock::new(|| Party::new("root"));
static PLATFORM_CA: LazyLock<Party> = LazyLock::new(|| Party::new("platform CA"));
static SIGNER: LazyLock<Party> = LazyLock::new(|| Party::new("signer"));
static PROCESSOR: LazyLock<Party> = LazyLock::new(|| Party::new("processor"));
static ENCLAVE: LazyLock<Party> = LazyLock::new(|| Party::new("quoting enclave"));

const INTEL_VENDOR_ID: u128 = 0x939a_7233_f79c_4ca9_940a_0db3_957f_0607;
const SGX_EXTENSION: &str = "1.2.840.113741.1.13.1";

/// A guest on a platform.
#[derive(Clone, Copy)]
pub(super) struct Machine {
    /// The byte that fills MRTD and each RTMR.
    pub(super) registers: [u8; 5],
    pub(super) is_debug: bool,
    pub(super) patch_level: u8,
    pub(super) model: u8,
    /// The serial number of the platform's certificate.
    pub(super) serial: u8,
}

pub(super) const GOOD: Machine = Machine {
    registers: [1, 2, 3, 4, 5],
    is_debug: false,
    patch_level: 5,
    model: 1,
    serial: 10,
};

impl Machine {
    pub(super) fn attester(self) -> Attester {
        Attester::new(self)
    }

    pub(super) fn image(self) -> Image {
        let [mrtd, rtmrs @ ..] = self.registers.map(|byte| Measurement([byte; 48]));
        Image::new(mrtd, rtmrs)
    }

    fn chain(self) -> String {
        let field = |id: &str, value| sequence(&[oid(&format!("{SGX_EXTENSION}.{id}")), value]);
        let tcb = [
            field("2.17", integer(&[self.patch_level])),
            field("2.18", octets(&[0; 16])),
        ];
        let fields = sequence(&[
            field("1", octets(&[self.serial; 16])),
            field("2", sequence(&tcb)),
            field("3", octets(&[0; 2])),
            field("4", octets(&[self.model; 6])),
            field("5", tagged(0x0a, &[0])),
        ]);
        let extension = sequence(&[oid(SGX_EXTENSION), octets(&fields)]);
        pem(&PLATFORM_CA.certify(&PROCESSOR, self.serial, extension)) + &platform_ca_chain()
    }
}

impl QuoteSource for Machine {
    /// Makes a quote of version 4.
    fn quote(&self, report_data: &[u8; 64]) -> io::Result<Vec<u8>> {
        let mut signed = vec![0; 48 + 584];
        let (header, report) = signed.split_at_mut(48);
        header[..5].copy_from_slice(&[4, 0, 2, 0, 0x81]);
        header[12..28].copy_from_slice(&INTEL_VENDOR_ID.to_be_bytes());
        // Bit 28 is SEPT_VE_DISABLE, which every production guest has.
        let attributes = (1 << 28) | u64::from(self.is_debug);
        report[120..128].copy_from_slice(&attributes.to_le_bytes());
        for (at, byte) in [136, 328, 376, 424, 472].into_iter().zip(self.registers) {
            report[at..at + 48].fill(byte);
        }
        report[520..].copy_from_slice(report_data);

        let (key, salt) = (ENCLAVE.key.public_key().as_ref()[1..].to_vec(), vec![0; 32]);
        let mut enclave_report = vec![0; 384];
        let hash = digest(&SHA256, &[key.clone(), salt.clone()].concat());
        enclave_report[320..352].copy_from_slice(hash.as_ref());
        let sized = |bytes: Vec<u8>| [(bytes.len() as u32).to_le_bytes().to_vec(), bytes].concat();
        let (signature, chain) = (PROCESSOR.sign(&enclave_report), sized(self.chain().into()));
        let certified = [
            enclave_report,
            signature,
            vec![32, 0],
            salt,
            vec![5, 0],
            chain,
        ];
        let proof = [
            ENCLAVE.sign(&signed),
            key,
            vec![6, 0],
            sized(certified.concat()),
        ];
        Ok([signed, sized(proof.concat())].concat())
    }
}

/// An edition of the collateral for one model.
#[derive(Clone, Copy)]
pub(super) struct Edition {
    pub(super) issued: u64,
    pub(super) expires: u64,
    /// A lower level is out of date.
    pub(super) patch_level: u8,
    pub(super) model: u8,
    pub(super) revoked_serial: u8,
}

pub(super) const CURRENT: Edition = Edition {
    issued: BEGIN - DAY,
    expires: BEGIN + 29 * DAY,
    patch_level: 5,
    model: 1,
    revoked_serial: 99,
};

impl Edition {
    pub(super) fn collateral(self) -> Collateral {
        Collateral::with_test_root(self.json(), &root()).unwrap()
    }

    pub(super) fn json(self) -> String {
        let [issued, expires] = [self.issued, self.expires].map(|it| date(it).to_string());
        let (zeros, parts) = (|bytes| "00".repeat(bytes), vec![json!({ "svn": 0 }); 16]);
        let tcb = |level: u8| json!({ "sgxtcbcomponents": parts, "tdxtcbcomponents": parts, "pcesvn": level });
        let rated = |tcb: Value, status: &str| json!({ "tcb": tcb, "tcbDate": issued, "tcbStatus": status });
        let tcb_info = json!({
            "id": "TDX", "version": 3, "issueDate": issued, "nextUpdate": expires, "tcbEvaluationDataNumber": 1,
            "fmspc": HEXLOWER.encode(&[self.model; 6]), "pceId": zeros(2), "tcbType": 0,
            "tdxModule": { "mrsigner": zeros(48), "attributes": zeros(8), "attributesMask": zeros(8) },
            "tcbLevels": [rated(tcb(self.patch_level), "UpToDate"), rated(tcb(0), "OutOfDate")],
        });
        let qe_identity = json!({
            "id": "TD_QE", "version": 2, "issueDate": issued, "nextUpdate": expires, "tcbEvaluationDataNumber": 1,
            "miscselect": zeros(4), "miscselectMask": zeros(4), "attributes": zeros(16), "attributesMask": zeros(16),
            "mrsigner": zeros(32), "isvprodid": 0, "tcbLevels": [rated(json!({ "isvsvn": 0 }), "UpToDate")],
        });
        let mut all = json!({
            "pck_crl_issuer_chain": platform_ca_chain(),
            "root_ca_crl": HEXLOWER.encode(&ROOT.revocations(self)),
            "pck_crl": HEXLOWER.encode(&PLATFORM_CA.revocations(self)),
            // As after a download, the collateral holds the chain of one machine.
            "pck_certificate_chain": GOOD.chain(),
        });
        let chain = pem(&ROOT.certify(&SIGNER, 3, constraints(false))) + &pem(&root());
        for (name, document) in [("tcb_info", tcb_info), ("qe_identity", qe_identity)] {
            let text = document.to_string();
            all[format!("{name}_signature")] =
                HEXLOWER.encode(&SIGNER.sign(text.as_bytes())).into();
            all[format!("{name}_issuer_chain")] = chain.as_str().into();
            all[name] = text.into();
        }
        all.to_string()
    }
}

fn root() -> Vec<u8> {
    ROOT.certify(&ROOT, 1, constraints(true))
}

fn platform_ca_chain() -> String {
    static CHAIN: LazyLock<String> =
        LazyLock::new(|| pem(&ROOT.certify(&PLATFORM_CA, 2, constraints(true))) + &pem(&root()));
    CHAIN.clone()
}

/// The owner of a key.
struct Party {
    /// The distinguished name, in DER.
    name: Vec<u8>,
    key: EcdsaKeyPair,
}

impl Party {
    fn new(name: &str) -> Self {
        let (algorithm, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
        let key = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        let common_name = sequence(&[oid("2.5.4.3"), tagged(0x0c, name.as_bytes())]);
        Self {
            name: sequence(&[tagged(0x31, &common_name)]),
            key: EcdsaKeyPair::from_pkcs8(algorithm, key.as_ref(), &random).unwrap(),
        }
    }

    fn sign(&self, bytes: &[u8]) -> Vec<u8> {
        self.key
            .sign(&SystemRandom::new(), bytes)
            .unwrap()
            .as_ref()
            .to_vec()
    }

    fn certify(&self, subject: &Self, serial: u8, extension: Vec<u8>) -> Vec<u8> {
        let p256 = sequence(&[oid("1.2.840.10045.2.1"), oid("1.2.840.10045.3.1.7")]);
        self.signed(sequence(&[
            tagged(0xa0, &integer(&[2])),
            integer(&[serial]),
            ecdsa_with_sha256(),
            self.name.clone(),
            sequence(&[time(BEGIN - 365 * DAY), time(BEGIN + 24 * 365 * DAY)]),
            subject.name.clone(),
            sequence(&[p256, bits(subject.key.public_key().as_ref())]),
            tagged(0xa3, &sequence(&[extension])),
        ]))
    }

    fn revocations(&self, edition: Edition) -> Vec<u8> {
        let number = sequence(&[oid("2.5.29.20"), octets(&integer(&[1]))]);
        let revoked = sequence(&[integer(&[edition.revoked_serial]), time(edition.issued)]);
        self.signed(sequence(&[
            integer(&[1]),
            ecdsa_with_sha256(),
            self.name.clone(),
            time(edition.issued),
            time(edition.expires),
            sequence(&[revoked]),
            tagged(0xa0, &sequence(&[number])),
        ]))
    }

    fn signed(&self, body: Vec<u8>) -> Vec<u8> {
        let signature = self.sign(&body);
        let signature = sequence(&[integer(&signature[..32]), integer(&signature[32..])]);
        sequence(&[body, ecdsa_with_sha256(), bits(&signature)])
    }
}

fn constraints(is_ca: bool) -> Vec<u8> {
    let flag = is_ca.then(|| tagged(0x01, &[0xff]));
    sequence(&[oid("2.5.29.19"), octets(&sequence(flag.as_slice()))])
}

fn ecdsa_with_sha256() -> Vec<u8> {
    sequence(&[oid("1.2.840.10045.4.3.2")])
}

fn pem(der: &[u8]) -> String {
    let text = BASE64.encode(der);
    format!("-----BEGIN CERTIFICATE-----\n{text}\n-----END CERTIFICATE-----\n")
}

fn date(unix: u64) -> DateTime {
    DateTime::from_unix_duration(Duration::from_secs(unix)).unwrap()
}

fn time(unix: u64) -> Vec<u8> {
    UtcTime::from_date_time(date(unix))
        .unwrap()
        .to_der()
        .unwrap()
}

fn oid(text: &str) -> Vec<u8> {
    ObjectIdentifier::new_unwrap(text).to_der().unwrap()
}

fn integer(bytes: &[u8]) -> Vec<u8> {
    UintRef::new(bytes).unwrap().to_der().unwrap()
}

fn bits(bytes: &[u8]) -> Vec<u8> {
    tagged(0x03, &[&[0], bytes].concat())
}

fn octets(bytes: &[u8]) -> Vec<u8> {
    tagged(0x04, bytes)
}

fn sequence(parts: &[Vec<u8>]) -> Vec<u8> {
    tagged(0x30, &parts.concat())
}

fn tagged(tag: u8, content: &[u8]) -> Vec<u8> {
    let mut der = match u16::try_from(content.len()).unwrap().to_be_bytes() {
        [0, short @ ..0x80] => vec![tag, short],
        [0, low] => vec![tag, 0x81, low],
        [high, low] => vec![tag, 0x82, high, low],
    };
    der.extend(content);
    der
}
