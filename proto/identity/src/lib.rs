//! SPIFFE identities: SVIDs, trust bundles, the cluster CA, peer verification and TLS
//! configuration.
//!
//! This crate owns all certificates, keys and TLS settings of the mesh. Peers are verified
//! according to the X.509-SVID specification, and only against the bundle of the trust domain that
//! their certificate names. The crate does no I/O, and only rustls reads the clock, at each
//! handshake. Authorization belongs to `causeway-policy` and the callers.

mod bundle;
mod ca;
mod cert;
mod cloud_instance;
mod config;
mod error;
mod key;
mod member_key;
mod pem;
mod seal;
mod svid;
mod timestamp;
mod tls;
mod verify;

pub use bundle::{BundleStore, TrustBundle};
pub use ca::{
    CA_EXPIRY_WARNING, CaKey, CaSummary, ClusterCa, OperatorCa, ROOT_TTL, SVID_TTL, csr_key_id,
};
pub use cert::{MAX_CERTIFICATE_LEN, MAX_CHAIN_LEN, MAX_CLOCK_SKEW, fingerprint};
pub use cloud_instance::{
    InstanceCertificate, InstanceError, all_expired, is_signed_by, sign_as_instance,
    verify_instance,
};
pub use config::{
    ClientAuth, ClientAuthorities, PublicCertificate, PublicCertificateSet, TICKET_LIFETIME,
    VerifiedClient, backend_client_config, client_config, explain_handshake_error,
    external_client_config, parse_authorities, reporting_client_config, server_config,
    tunnel_client_config, tunnel_server_config, verify_error, web_server_config, with_resumption,
    with_tickets,
};
pub use error::IdentityError;
pub use key::KeyPair;
pub use member_key::MemberKey;
pub use rustls_pki_types::CertificateDer;
pub use seal::{SealKey, Sealed};
pub use svid::{Svid, SvidSource, certificate_pem};
pub use tls::provider;
pub use verify::{
    CertUsage, PeerTrust, ServerRule, VerifyError, issued_at, not_after, peer_id, verify_chain,
    verify_server,
};
