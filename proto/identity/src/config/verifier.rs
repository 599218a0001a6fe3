//! Adapts `verify` to the rustls verifier traits.

use super::ClientAuth;
use super::handshake_error::to_tls;
use crate::{
    BundleStore, CertUsage, ServerRule, VerifyError, timestamp, tls, verify_chain, verify_server,
};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::sync::mpsc::SyncSender;

/// Verifies a server by its SPIFFE ID. The server name is ignored.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    pub(super) rule: ServerRule,
    pub(super) refusals: Option<SyncSender<VerifyError>>,
    pub(super) bundles: BundleStore,
}

/// Accepts any client that chains to a trusted bundle. Authorization happens after the handshake.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    pub(super) auth: ClientAuth,
    pub(super) bundles: BundleStore,
}

/// Joins the presented certificates into one list without copying them.
fn chain<'a>(
    leaf: &'a CertificateDer<'_>,
    rest: &'a [CertificateDer<'_>],
) -> Vec<CertificateDer<'a>> {
    std::iter::once(leaf).chain(rest).map(|cert| CertificateDer::from(cert.as_ref())).collect()
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        verify_server(&self.rule, &self.bundles, &chain(leaf, rest), timestamp::from_tls(now))
            .inspect_err(|error| self.refusals.iter().for_each(|to| _ = to.try_send(error.clone())))
            .map_err(to_tls)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(tls12_unsupported())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_signature(message, cert, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        schemes()
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.auth == ClientAuth::Required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // Send no hints: a client has only one SVID, and the list would reveal linked clusters to
        // unauthenticated peers.
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        verify_chain(
            &self.bundles,
            &chain(leaf, rest),
            CertUsage::Client,
            timestamp::from_tls(now),
        )
        .map_err(to_tls)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(tls12_unsupported())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_signature(message, cert, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        schemes()
    }
}

pub(super) fn verify_signature(
    message: &[u8],
    cert: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let algorithms = tls::provider().signature_verification_algorithms;
    rustls::crypto::verify_tls13_signature(message, cert, signature, &algorithms)
}

pub(super) fn tls12_unsupported() -> Error {
    Error::General("the mesh does not support TLS 1.2".into())
}

pub(super) fn schemes() -> Vec<SignatureScheme> {
    tls::provider().signature_verification_algorithms.supported_schemes()
}
