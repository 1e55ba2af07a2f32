//! Attested tickets: a peer proves that its key belongs to an allowed image in an Intel TDX guest. Needs the feature `tdx`.
//!
//! In the guest, an [`Attester`] gets quotes from a [`QuoteSource`], and renews the node's ticket. On any machine, the
//! validator [`Tdx`] verifies such tickets offline. The validator needs Intel's [`Collateral`] and the allowed [`Images`].
//!
//! [`ConfigFs`], the source that asks the kernel, has not run on TDX hardware. The book's page on attestation has an
//! example, and lists what attestation does not prevent.

mod attester;
mod collateral;
mod configfs;
mod error;
mod guest;
mod images;
mod platforms;
mod ticket;
mod validator;

pub use attester::{Attester, QuoteSource};
pub use collateral::Collateral;
pub use configfs::ConfigFs;
pub use error::TdxError;
pub use guest::{Guest, Measurement, TcbStatus};
pub use images::{Image, Images};
pub use validator::Tdx;
