//! The revocation lists in a CA bundle.
//!
//! rustls would consult only the first list of each issuer, and none for a CA in the bundle. The
//! lists are trusted like the bundle, so their signatures are not checked.

use super::authorities::invalid_authorities;
use crate::IdentityError;
use crate::error::describe_pem_error;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer};
use std::collections::{HashMap, HashSet};
use x509_parser::prelude::{CertificateRevocationList, FromDer, X509Certificate};

/// The revoked serial numbers, by the encoded name of their issuer.
#[derive(Debug, Default)]
pub(super) struct RevocationLists(HashMap<Vec<u8>, HashSet<Vec<u8>>>);

impl RevocationLists {
    pub(super) fn from_pem(pem: &str) -> Result<Self, IdentityError> {
        let mut lists = Self::default();
        for der in CertificateRevocationListDer::pem_slice_iter(pem.as_bytes()) {
            let der = der.map_err(|error| invalid_authorities(describe_pem_error(&error)))?;
            let (_, list) = CertificateRevocationList::from_der(&der)
                .map_err(|error| invalid_authorities(format!("a revocation list: {error}")))?;
            let serials = list.iter_revoked_certificates().map(|one| one.serial().to_bytes_be());
            lists.0.entry(list.issuer().as_raw().to_vec()).or_default().extend(serials);
        }
        Ok(lists)
    }

    pub(super) fn contains(&self, der: &[u8]) -> bool {
        X509Certificate::from_der(der).is_ok_and(|(_, certificate)| {
            let serials = self.0.get(certificate.issuer().as_raw());
            serials.is_some_and(|serials| serials.contains(&certificate.serial.to_bytes_be()))
        })
    }

    /// Removes the revoked `authorities`, and those below them.
    pub(super) fn remove_from(&self, authorities: &mut Vec<CertificateDer<'_>>) {
        let mut removed: Vec<_> = authorities.extract_if(.., |der| self.contains(der)).collect();
        while let Some(der) = removed.pop() {
            let name = subject(&der);
            // it may have been issued again
            if authorities.iter().all(|other| subject(other) != name) {
                removed.extend(authorities.extract_if(.., |other| issuer(other) == name));
            }
        }
    }
}

fn subject(der: &[u8]) -> Option<Vec<u8>> {
    X509Certificate::from_der(der).ok().map(|(_, parsed)| parsed.subject().as_raw().to_vec())
}

fn issuer(der: &[u8]) -> Option<Vec<u8>> {
    X509Certificate::from_der(der).ok().map(|(_, parsed)| parsed.issuer().as_raw().to_vec())
}

#[cfg(test)]
mod tests {
    use crate::ClientAuthorities;
    use rcgen::{
        BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer,
        DnType, IsCa, KeyIdMethod, KeyPair, RevokedCertParams, date_time_ymd,
    };

    type Issued = CertifiedIssuer<'static, KeyPair>;

    fn issue(serial: u64, by: Option<&Issued>, is_ca: bool) -> Issued {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, serial.to_string());
        params.serial_number = Some(serial.into());
        if is_ca {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        }
        let key = KeyPair::generate().unwrap();
        match by {
            Some(issuer) => CertifiedIssuer::signed_by(params, key, issuer).unwrap(),
            None => CertifiedIssuer::self_signed(params, key).unwrap(),
        }
    }

    fn list(issuer: &Issued, serials: &[u64]) -> String {
        let revoke = |serial: &u64| RevokedCertParams {
            serial_number: (*serial).into(),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2021, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(revoke).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(issuer).unwrap().pem().unwrap()
    }

    #[test]
    fn every_list_applies_to_every_certificate_of_a_chain() {
        let root = issue(1, None, true);
        let upper = issue(2, Some(&root), true);
        let lower = issue(3, Some(&upper), true);
        let client = issue(4, Some(&lower), false);
        let chain = [&client, &lower, &upper].map(|issued| issued.der().clone());
        for bundle in [root.pem(), [&root, &upper, &lower].map(Issued::pem).concat(), upper.pem()] {
            for (lists, is_admitted) in [
                (list(&root, &[4]), true),
                (list(&lower, &[]) + &list(&lower, &[4]), false),
                (list(&upper, &[3]), false),
                (list(&root, &[2]), false),
            ] {
                let clients = ClientAuthorities::from_pem(&(lists + &bundle), false).unwrap();
                assert_eq!(clients.admit(&chain).is_ok(), is_admitted);
            }
        }
    }
}
