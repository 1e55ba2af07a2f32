//! Quotes of real machines, verified up to Intel's root at the date of their collateral.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use mosaik::tickets::tdx::{Collateral, Measurement, TcbStatus};
use serde_json::Value;

use super::{DAY, authority::CURRENT, fails};

type Sample = (&'static [u8], &'static str);

const VERSION_4: Sample = (
    include_bytes!("samples/tdx_quote"),
    include_str!("samples/tdx_quote_collateral.json"),
);
const VERSION_5: Sample = (
    include_bytes!("samples/tdx_quote_td15ex"),
    include_str!("samples/tdx_quote_td15ex_collateral.json"),
);
const OUTDATED: Sample = (
    include_bytes!("samples/tdx_quote_outdated"),
    include_str!("samples/tdx_quote_outdated_collateral.json"),
);

/// Returns the quote, its collateral, and a time at which the collateral is valid.
fn load((quote, json): Sample) -> (&'static [u8], Collateral, SystemTime) {
    let collateral = Collateral::from_json(json).unwrap();
    let date = collateral.expires() - Duration::from_secs(DAY);
    (quote, collateral, date)
}

#[test]
fn real_quotes_verify_only_at_their_date() {
    for (sample, mrtd, expires) in [
        (VERSION_4, "91eb2b44", 1_752_919_235),
        (VERSION_5, "2a674327", 1_794_008_711),
    ] {
        let (quote, collateral, date) = load(sample);
        let guest = collateral.inspect(quote, date).unwrap();
        assert_eq!(guest.status, TcbStatus::UpToDate);
        assert!(guest.mrtd.to_string().starts_with(mrtd), "{guest:?}");
        assert_eq!(guest.mrtd.to_string().parse(), Ok(guest.mrtd));
        fails(mrtd.parse::<Measurement>(), "96 hexadecimal digits");
        let expires = UNIX_EPOCH + Duration::from_secs(expires);
        assert_eq!([guest.valid_until, collateral.expires()], [expires; 2]);
        let month = Duration::from_secs(30 * DAY);
        fails(collateral.inspect(quote, date + month), "expired");
        fails(collateral.inspect(quote, date - month), "future");
    }
}

#[test]
fn real_quote_changed_or_cut_is_refused() {
    let (quote, collateral, date) = load(VERSION_4);
    // The signed header and report, then the signature and its key, then the enclave's report and its signature.
    for at in (0..632).chain(636..764).chain(770..1218).step_by(31) {
        let mut changed = quote.to_vec();
        changed[at] ^= 1 << (at % 8);
        assert!(collateral.inspect(&changed, date).is_err(), "byte {at}");
        fails(collateral.inspect(&quote[..at], date), "damaged");
    }
}

#[test]
fn real_outdated_platform_is_refused() {
    let (quote, collateral, date) = load(OUTDATED);
    fails(collateral.inspect(quote, date), "No matching TCB level");
    fails(
        collateral.inspect(VERSION_4.0, date),
        "lacks its FMSPC B0C06F000000",
    );
}

#[tokio::test]
async fn document_under_another_root_replaces_nothing() {
    let (quote, collateral, date) = load(VERSION_4);
    let foreign: Value = serde_json::from_str(&CURRENT.json()).unwrap();
    for part in ["", "tcb_info", "qe_identity", "crl"] {
        let mut mixed: Value = serde_json::from_str(VERSION_4.1).unwrap();
        for (name, value) in foreign.as_object().unwrap() {
            if name.contains(part) {
                mixed[name] = value.clone();
            }
        }
        fails(collateral.replace(mixed.to_string()).await, "another root");
    }
    collateral.inspect(quote, date).unwrap();
}

#[test]
fn damaged_collateral_is_refused_by_name() {
    let json = VERSION_4.1;
    for field in [
        "tcb_info_signature",
        "qe_identity_signature",
        "pck_crl",
        "root_ca_crl",
    ] {
        let mut damaged: Value = serde_json::from_str(json).unwrap();
        let digits = damaged[field].as_str().unwrap();
        damaged[field] = format!("{}0000", &digits[..digits.len() - 4]).into();
        let words = format!("`{}` is damaged", field.trim_end_matches("_signature"));
        fails(Collateral::from_json(damaged.to_string()), &words);
    }
    fails(
        Collateral::from_json(json.replace("TD_QE", "QE")),
        "not for TD_QE",
    );
    fails(Collateral::from_json("{}"), "missing field");
    fails(Collateral::from_json(" []"), "no platform");
    fails(Collateral::from_json(format!("[{json},{json}]")), "twice");
    fails(Collateral::with_test_root(json, b"root"), "no certificate");
}
