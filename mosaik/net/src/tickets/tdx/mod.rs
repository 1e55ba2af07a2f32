//! Attested tickets: a peer proves that its key belongs to an allowed image in an Intel TDX guest.
//! **Requires the `tdx` feature.**
//!
//! In the guest, an [`Attester`] gets quotes from a [`QuoteSource`], and renews the node's ticket. On any machine, the
//! validator [`Tdx`] verifies such tickets offline. The validator needs Intel's [`Collateral`] and the allowed [`Images`].
//!
//! [`ConfigFs`], the source that asks the kernel, has not run on TDX hardware. The book's page on attestation has an
//! example, and lists what attestation does not prevent.
//!
//! # Examples
//!
//! ```no_run
//! # async fn run(builder: mosaik::Builder, image: mosaik::tickets::tdx::Image) -> anyhow::Result<()> {
//! use mosaik::tickets::tdx::{Attester, Collateral, ConfigFs, Images, Tdx};
//!
//! // In the guest, carry a ticket.
//! let network = builder.attest(Attester::new(ConfigFs::new())).build().await?;
//!
//! // On each node, pass this validator to a group's `member_ticket`.
//! let collateral = Collateral::from_json(std::fs::read("collateral.json")?)?;
//! let validator = Tdx::new(collateral, Images::new([image]));
//! # Ok(()) }
//! ```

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
