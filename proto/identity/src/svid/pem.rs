//! PEM encoding of an SVID, to persist it across restarts. The caller writes the file and sets its
//! permissions.

use super::Svid;
use crate::error::describe_pem_error;
use crate::{IdentityError, KeyPair, MAX_CERTIFICATE_LEN, MAX_CHAIN_LEN};
use data_encoding::BASE64;
use rustls_pki_types::pem::{self, PemObject};
use rustls_pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use zeroize::{Zeroize, Zeroizing};

/// Maximum input length in bytes: the longest chain in base64, plus room for the key and line
/// breaks.
const MAX_PEM_LEN: usize = 2 * MAX_CHAIN_LEN * MAX_CERTIFICATE_LEN;

/// Encodes a DER certificate as PEM (RFC 7468).
pub fn certificate_pem(der: &[u8]) -> String {
    let mut text = Zeroizing::new(String::new());
    write_block(&mut text, "CERTIFICATE", der);
    std::mem::take(&mut *text)
}

impl Svid {
    /// Encodes the certificates, then the key, as PEM (RFC 7468). The result is zeroized on drop.
    pub fn to_pem(&self) -> Zeroizing<String> {
        let key = self.key().pkcs8();
        // Preallocate, so that no reallocation leaves a copy of the key behind.
        let size = self.chain().iter().map(|cert| cert.len()).sum::<usize>() + key.len();
        let mut text =
            Zeroizing::new(String::with_capacity(2 * size + 128 * (self.chain().len() + 1)));
        for cert in self.chain() {
            write_block(&mut text, "CERTIFICATE", cert);
        }
        write_block(&mut text, "PRIVATE KEY", &key);
        text
    }

    /// Parses the output of [`Svid::to_pem`].
    ///
    /// # Errors
    /// [`IdentityError::Pem`] if the text is too long, malformed or has no key; otherwise the same
    /// as [`Svid::new`].
    pub fn from_pem(text: &str) -> Result<Self, IdentityError> {
        if text.len() > MAX_PEM_LEN {
            let cause = format!("it has {} bytes, the limit is {MAX_PEM_LEN}", text.len());
            return Err(IdentityError::Pem { cause });
        }
        let broken = |error: pem::Error| IdentityError::Pem { cause: describe_pem_error(&error) };
        let certs = CertificateDer::pem_slice_iter(text.as_bytes())
            .map(|cert| cert.map(|cert| cert.to_vec()));
        let chain = certs.collect::<Result<Vec<_>, _>>().map_err(broken)?;
        let mut der = PrivatePkcs8KeyDer::from_pem_slice(text.as_bytes()).map_err(broken)?;
        let key = KeyPair::from_pkcs8(der.secret_pkcs8_der());
        der.zeroize();
        Self::new(chain, key?)
    }
}

fn write_block(text: &mut String, label: &str, der: &[u8]) {
    text.push_str("-----BEGIN ");
    text.push_str(label);
    text.push_str("-----\n");
    // 48 bytes encode to 64 characters, so only the last line is padded.
    for line in der.chunks(48) {
        BASE64.encode_append(line, text);
        text.push('\n');
    }
    text.push_str("-----END ");
    text.push_str(label);
    text.push_str("-----\n");
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ClusterCa;
    use causeway_model::{NodeId, SpiffeId, TrustDomain};
    use std::time::{Duration, SystemTime};

    fn svid() -> Svid {
        let td: TrustDomain = "iad.mesh".parse().unwrap();
        let ca = ClusterCa::create(&td, SystemTime::now()).unwrap();
        let key = KeyPair::generate().unwrap();
        let id = SpiffeId::gateway(&td, NodeId(7));
        let chain =
            ca.sign_svid(&key.csr().unwrap(), &id, SystemTime::now(), Duration::from_secs(900));
        Svid::new(chain.unwrap(), key).unwrap()
    }

    #[test]
    fn an_svid_survives_storage() {
        let svid = svid();
        let text = svid.to_pem();
        assert!(text.lines().all(|line| line.len() <= 64), "{}", &**text);
        let again = Svid::from_pem(&text).unwrap();
        assert_eq!((again.id(), again.chain()), (svid.id(), svid.chain()));
        assert_eq!(again.not_after(), svid.not_after());
    }

    #[test]
    fn corrupt_files_are_refused() {
        let text = svid().to_pem();
        let (cert, key) = text.split_at(text.find("-----BEGIN PRIVATE").unwrap());
        assert_eq!(Svid::from_pem("").unwrap_err().reason().as_str(), "bad-stored-svid");
        assert_eq!(Svid::from_pem(cert).unwrap_err().reason().as_str(), "bad-stored-svid");
        assert_eq!(Svid::from_pem(key).unwrap_err().reason().as_str(), "bad-certificate");
        assert_eq!(
            Svid::from_pem(&text[..text.len() / 2]).unwrap_err().reason().as_str(),
            "bad-stored-svid"
        );
        assert_eq!(
            Svid::from_pem(&"x".repeat(MAX_PEM_LEN + 1)).unwrap_err().reason().as_str(),
            "bad-stored-svid"
        );
    }
}
