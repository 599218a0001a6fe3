//! The settings of the certificate authority.

use causeway_identity::SVID_TTL;
use causeway_runtime::config::setting::{Setting, duration, path};
use causeway_runtime::{ConfigSection, settings};
use std::path::PathBuf;
use std::time::Duration;

settings! {
    /// Where the CA comes from, and what it issues.
    pub struct CaSettings {
        /// A PEM file with an intermediate CA certificate for this cluster, and its issuers. It is
        /// reloaded when it changes [default: the gateways create their own root].
        pub certificate_file: Option<PathBuf> = path("FILE").key("ca-certificate-file"),
        /// A PEM file with that certificate's private key [default: the certificate file].
        pub key_file: Option<PathBuf> = path("FILE").key("ca-key-file"),
        /// A PEM file with the root certificate [default: the certificate file].
        pub root_file: Option<PathBuf> = path("FILE").key("ca-root-file"),
        /// How long the certificates of workloads are valid.
        pub workload_lifetime: Duration = lifetime().key("workload-svid-lifetime"),
        /// How long the certificates of gateways and forwarders are valid.
        pub gateway_lifetime: Duration = lifetime().key("gateway-svid-lifetime"),
    }
    then check;
}

fn lifetime() -> Setting<Duration> {
    let is_valid = |time: &Duration| (5 * 60..=30 * 24 * 3600).contains(&time.as_secs());
    duration(SVID_TTL).rule("5m to 30d", is_valid)
}

impl CaSettings {
    fn check(&self, table: &ConfigSection) {
        for (key, file) in [("ca-key-file", &self.key_file), ("ca-root-file", &self.root_file)] {
            if file.is_some() && self.certificate_file.is_none() {
                table.reject(key, "it has no effect without ca-certificate-file: set that too");
            }
        }
    }
}
