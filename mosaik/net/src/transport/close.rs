//! Stable numeric codes for closing connections and streams.

use std::fmt;

macro_rules! close_codes {
    ($($(#[$meta:meta])* $name:ident = $code:literal, $text:literal;)*) => {
        /// Why a peer closed a connection or a stream.
        ///
        /// The numbers go over the wire and never change meaning. An unknown number, from a later
        /// version, is kept as [`CloseCode::Other`].
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum CloseCode {
            $($(#[$meta])* $name,)*
            /// A code that this version does not know.
            Other(u32),
        }

        impl CloseCode {
            /// Stands for a failure of QUIC or TLS, which has no code of ours.
            pub(super) const TRANSPORT: Self = Self::Other(u32::MAX);

            /// The number on the wire.
            pub const fn code(self) -> u32 {
                match self {
                    $(Self::$name => $code,)*
                    Self::Other(code) => code,
                }
            }

            /// The code with this number.
            pub const fn from_code(code: u32) -> Self {
                match code {
                    $($code => Self::$name,)*
                    other => Self::Other(other),
                }
            }
        }

        impl fmt::Display for CloseCode {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self {
                    $(Self::$name => f.write_str($text),)*
                    &Self::TRANSPORT => f.write_str("transport error"),
                    Self::Other(code) => write!(f, "code {code}"),
                }
            }
        }

        #[cfg(test)]
        const ALL: &[CloseCode] = &[$(CloseCode::$name),*];
    };
}

close_codes! {
    /// The work is complete or no longer needed.
    Done = 0, "done";
    /// The peer is shutting down gracefully.
    ShuttingDown = 1, "shutting down";
    /// The peer belongs to another network; give both the same network id.
    NetworkMismatch = 2, "another network";
    /// The peer did not prove that it knows the network's shared secret.
    NotAdmitted = 3, "not admitted";
    /// The peer speaks another protocol number; run the same release on both.
    VersionMismatch = 4, "another protocol number";
    /// The peer sent an invalid message.
    Malformed = 5, "malformed message";
    /// The peer did not answer in time.
    TimedOut = 6, "timed out";
    /// Another connection between the same two peers took over.
    Duplicate = 7, "duplicate connection";
    /// The peer restarted, and this connection belonged to its previous incarnation.
    Superseded = 8, "superseded by a restart";
    /// Too many connections, streams or subscriptions already.
    NoCapacity = 9, "no capacity";
    /// The requested topic or group does not exist on this peer.
    NotFound = 10, "not found";
    /// The admission rules reject the peer.
    NotAllowed = 11, "not allowed";
    /// The consumer stalled for too long.
    TooSlow = 12, "too slow";
    /// The two sides declare different types under one name.
    SchemaMismatch = 13, "schema mismatch";
    /// The peer's ticket is no longer valid.
    TicketExpired = 14, "ticket expired";
    /// The peer knows no protocol of that name.
    UnknownProtocol = 15, "unknown protocol";
    /// Another live node has the same secret key, and was there first.
    IdentityInUse = 16, "identity in use";
    /// The peer's binary lacks the feature for this subsystem.
    NotServed = 17, "not served";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_distinct_and_survive_the_wire() {
        for (i, code) in ALL.iter().enumerate() {
            assert_eq!(code.code() as usize, i);
            assert_eq!(CloseCode::from_code(code.code()), *code);
        }
        assert_eq!(CloseCode::from_code(999), CloseCode::Other(999));
    }

    #[test]
    fn transport_failure_shows_no_number() {
        assert_eq!(CloseCode::TRANSPORT.to_string(), "transport error");
        assert_eq!(CloseCode::Other(999).to_string(), "code 999");
    }
}
