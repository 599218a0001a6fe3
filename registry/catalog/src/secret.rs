//! Keys and verifiers stored in the catalog. Their `Debug` output is redacted.
//!
//! The catalog only stores them; other crates use and compare them.

use serde::{Deserialize, Serialize};
use std::fmt;

macro_rules! secret {
    ($(#[$doc:meta])* $name:ident, $len:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, derive_more::From)]
        #[serde(transparent)]
        pub struct $name(pub [u8; $len]);

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(concat!(stringify!($name), "(****)"))
            }
        }
    };
}

secret!(
    /// The key of one epoch that encrypts workload ids in connection IDs.
    StoredCidKey,
    16
);
secret!(
    /// The key of one epoch from which the keys of probes are derived.
    ProbeKey,
    32
);
secret!(
    /// The key that the gateways of two linked clusters share.
    LinkKey,
    32
);
secret!(
    /// Verifies the secret of a token or invite. `==` is not constant-time, so do not use it to
    /// check proofs.
    TokenVerifier,
    32
);
