//! The errors of attestation.

/// Why collateral, a quote or an attester cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TdxError {
    /// The collateral is damaged, incomplete or outside its dates. Holds the reason.
    #[error("the collateral cannot be used: {0}")]
    Collateral(String),
    /// The text is not the value of a register.
    #[error("a measurement must have 96 hexadecimal digits")]
    Measurement,
    /// The quote does not verify. Holds the reason.
    #[error("the quote is refused: {0}")]
    Quote(String),
    /// The source has given no usable quote. Holds the reason.
    #[error("cannot get a quote: {0}")]
    Source(String),
    /// The lifetime of the tickets is out of range.
    #[error("the lifetime of an attested ticket must be between a second and a day")]
    Lifetime,
    /// The node has a data directory, but the program has not declared the disk sealed.
    #[error(
        "the host can read the key and the data in a plain data directory; leave `data_dir` out, or encrypt the disk and declare `Attester::sealed_disk`"
    )]
    PlainDisk,
    /// The node's key comes from the environment.
    #[error(
        "a key from MOSAIK_SECRET_KEY may be known outside the guest; unset the variable, and MOSAIK_SECRET_KEY_FILE"
    )]
    KeyFromVariable,
}
