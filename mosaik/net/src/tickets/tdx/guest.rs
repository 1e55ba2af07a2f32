//! The facts that a verified quote states about its guest.

use std::{fmt, str::FromStr, time::SystemTime};

use data_encoding::HEXLOWER_PERMISSIVE as HEX;

use super::error::TdxError;

/// A guest, as its verified quote describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Guest {
    /// The measurement of the guest's initial memory, which usually holds only firmware.
    pub mrtd: Measurement,
    /// The registers that the guest extends with its configuration, kernel, command line and programs.
    pub rtmrs: [Measurement; 4],
    /// The id of the guest's configuration. The host chooses it.
    pub mr_config_id: Measurement,
    /// The id of the guest's owner. The host chooses it.
    pub mr_owner: Measurement,
    /// The id of the owner's configuration. The host chooses it.
    pub mr_owner_config: Measurement,
    /// Intel's rating of the platform.
    pub status: TcbStatus,
    /// The ids of Intel's security advisories that apply to the platform.
    pub advisories: Vec<String>,
    /// The platform provisioning id, which identifies the physical machine.
    pub ppid: Vec<u8>,
    /// The bytes that the guest has put into the quote.
    pub report_data: [u8; 64],
    /// The earliest expiry among the collateral and the certificates behind these facts.
    pub valid_until: SystemTime,
}

/// The value of a measurement register. Its text form has 96 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Measurement(pub [u8; 48]);

impl FromStr for Measurement {
    type Err = TdxError;

    fn from_str(text: &str) -> Result<Self, TdxError> {
        let digits = text.strip_prefix("0x").unwrap_or(text);
        let bytes = HEX.decode(digits.as_bytes()).ok();
        let bytes = bytes.and_then(|bytes| bytes.try_into().ok());
        bytes.map(Self).ok_or(TdxError::Measurement)
    }
}

impl fmt::Display for Measurement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&HEX.encode(&self.0))
    }
}

impl fmt::Debug for Measurement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Intel's rating of a platform's trusted computing base (TCB). A revoked platform never verifies, so it has no rating here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum TcbStatus {
    /// The platform has all patches.
    UpToDate,
    /// The platform has all patches, but software must mitigate an advisory.
    SwHardeningNeeded,
    /// The platform has all patches, but needs other settings.
    ConfigurationNeeded,
    /// The platform needs other settings, and software must mitigate an advisory.
    ConfigurationAndSwHardeningNeeded,
    /// The platform lacks a patch.
    OutOfDate,
    /// The platform lacks a patch, and needs other settings.
    OutOfDateConfigurationNeeded,
    /// The guest started before the platform was patched.
    RelaunchAdvised,
    /// The guest started before the platform was patched, and the platform needs other settings.
    RelaunchAdvisedConfigurationNeeded,
}

impl TcbStatus {
    /// Returns `None` for a revoked platform.
    pub(super) fn of(status: dcap_qvl::TcbStatus) -> Option<Self> {
        use dcap_qvl::TcbStatus as Intel;
        Some(match status {
            Intel::UpToDate => Self::UpToDate,
            Intel::SWHardeningNeeded => Self::SwHardeningNeeded,
            Intel::ConfigurationNeeded => Self::ConfigurationNeeded,
            Intel::ConfigurationAndSWHardeningNeeded => Self::ConfigurationAndSwHardeningNeeded,
            Intel::OutOfDate => Self::OutOfDate,
            Intel::OutOfDateConfigurationNeeded => Self::OutOfDateConfigurationNeeded,
            Intel::TDRelaunchAdvised => Self::RelaunchAdvised,
            Intel::TDRelaunchAdvisedConfigurationNeeded => Self::RelaunchAdvisedConfigurationNeeded,
            Intel::Revoked => return None,
        })
    }
}
