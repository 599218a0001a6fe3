//! Checks the certificate of a client, and tells the application about it.

use super::forwarded::{CLIENT_CERT, CLIENT_SUBJECT};
use causeway_http::HttpRefusal;
use causeway_identity::{CertificateDer, ClientAuthorities, VerifiedClient};
use causeway_model::ReasonCode;
use http::{HeaderMap, HeaderName, HeaderValue};
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};

type CertificateHeaders = Vec<(HeaderName, HeaderValue)>;

/// What a client has presented in its handshake.
#[derive(Default)]
pub(crate) struct ClientCertificate {
    pub(crate) chain: OnceLock<Vec<CertificateDer<'static>>>,
    /// The CAs that have last admitted it.
    admitted: Mutex<Option<(Arc<ClientAuthorities>, CertificateHeaders)>>,
}

impl ClientCertificate {
    /// Describes the certificate in `headers`, if it is valid. Verifies it again if the
    /// `authorities` have changed since the last request.
    pub(super) fn admit(
        &self,
        authorities: &Arc<ClientAuthorities>,
        headers: &mut HeaderMap,
    ) -> Result<(), HttpRefusal> {
        let mut admitted = self.admitted.lock();
        admitted.take_if(|(by, _)| !Arc::ptr_eq(by, authorities));
        if admitted.is_none() {
            let chain = self.chain.get().map_or(&[][..], Vec::as_slice);
            let client = authorities.admit(chain).map_err(|error| HttpRefusal {
                // on a new connection, the client is asked for a certificate again
                reason: ReasonCode::Misdirected,
                text: format!("the connection has no valid client certificate: {error}"),
            })?;
            *admitted = Some((Arc::clone(authorities), client.map(describe).unwrap_or_default()));
        }
        headers.remove(CLIENT_CERT);
        headers.remove(CLIENT_SUBJECT);
        headers.extend(admitted.iter().flat_map(|(_, own)| own.iter().cloned()));
        Ok(())
    }
}

fn describe(client: VerifiedClient) -> CertificateHeaders {
    let all =
        [(CLIENT_CERT, format!(":{}:", client.certificate)), (CLIENT_SUBJECT, client.subject)];
    all.into_iter().filter_map(|(name, text)| Some((name, text.try_into().ok()?))).collect()
}
