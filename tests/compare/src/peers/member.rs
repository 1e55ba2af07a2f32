//! The operations that every compared system provides.

use std::future::Future;

/// The account whose balance is replicated.
pub(crate) const ACCOUNT: &str = "account-00000042";
/// The amount that each write adds.
pub(crate) const AMOUNT: u64 = 1;

/// An application's handle to one member of a cluster.
pub(crate) trait Member: Send + Sync + 'static {
    /// Adds [`AMOUNT`] to the balance of [`ACCOUNT`] and waits for the acknowledgement.
    ///
    /// In a keyed group, the number of the caller chooses the key.
    fn write(&self, caller: usize) -> impl Future<Output = anyhow::Result<()>> + Send;

    /// Reads the balance, including all previously acknowledged writes.
    fn read(&self) -> impl Future<Output = anyhow::Result<u64>> + Send;

    fn leads(&self) -> impl Future<Output = anyhow::Result<bool>> + Send;

    /// Whether the group has been idle for so long that it has stopped its heartbeats. Only mosaik does that.
    fn is_quiesced(&self) -> bool {
        false
    }

    /// The member's process id, which is the current process for an embedded member.
    fn process(&self) -> u32 {
        std::process::id()
    }
}
