//! Signs a certificate whose issuer is the CA's subject, byte for byte.
//!
//! rcgen keeps a name as a map, which cannot hold `DC=a, DC=b`. So it encodes the certificate with
//! an empty issuer, and the name is put in before signing.

use super::key::{CaKey, CaSigner};
use rcgen::{
    CertificateParams, DistinguishedName, Error, Issuer, KeyIdMethod, PublicKeyData,
    SignatureAlgorithm, SigningKey,
};
use x509_parser::asn1_rs::Any;
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::{FromDer, X509Certificate};

const SEQUENCE: u8 = 0x30;
const BIT_STRING: u8 = 0x03;
/// The issuer follows the version, the serial number and the algorithm (RFC 5280 section 4.1).
const ISSUER_INDEX: usize = 3;

/// Returns the certificate for `subject_key`, as DER. `authority` is the certificate of `key`.
pub(super) fn issue(
    params: &CertificateParams,
    subject_key: &impl PublicKeyData,
    authority: &[u8],
    key: &CaKey,
) -> Result<Vec<u8>, Error> {
    let (_, authority) =
        X509Certificate::from_der(authority).map_err(|_| Error::CouldNotParseCertificate)?;
    let mut nameless = CertificateParams::default();
    nameless.distinguished_name = DistinguishedName::new();
    for extension in authority.extensions() {
        if let ParsedExtension::SubjectKeyIdentifier(id) = extension.parsed_extension() {
            nameless.key_identifier_method = KeyIdMethod::PreSpecified(id.0.to_vec());
        }
    }
    let draft =
        params.signed_by(subject_key, &Issuer::new(nameless, DraftSigner(CaSigner(key))))?;
    let [unsigned, algorithm, _] = elements(draft.der())?[..] else {
        return Err(Error::CouldNotParseCertificate);
    };
    let mut fields = elements(unsigned)?;
    *fields.get_mut(ISSUER_INDEX).ok_or(Error::CouldNotParseCertificate)? =
        authority.subject().as_raw();
    let unsigned = encode(SEQUENCE, &fields);
    let signature = encode(BIT_STRING, &[&[0], &CaSigner(key).sign(&unsigned)?]);
    Ok(encode(SEQUENCE, &[&unsigned, algorithm, &signature]))
}

/// The encoded elements of a sequence.
fn elements(sequence: &[u8]) -> Result<Vec<&[u8]>, Error> {
    let parse = |bytes| Any::from_der(bytes).map_err(|_| Error::CouldNotParseCertificate);
    let mut rest = parse(sequence)?.1.data;
    let mut elements = Vec::new();
    while !rest.is_empty() {
        let after = parse(rest)?.0;
        elements.push(&rest[..rest.len() - after.len()]);
        rest = after;
    }
    Ok(elements)
}

/// Puts `tag` and the length before `parts` (X.690 section 8.1).
fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let bytes = content.len().to_be_bytes();
    let digits: Vec<u8> = bytes.into_iter().skip_while(|byte| *byte == 0).collect();
    let length = match digits[..] {
        [] => vec![0],
        [short @ ..0x80] => vec![short],
        _ => [vec![0x80 | digits.len().to_le_bytes()[0]], digits].concat(),
    };
    [vec![tag], length, content].concat()
}

/// Has the CA's algorithm, and leaves the signature empty.
struct DraftSigner<'a>(CaSigner<'a>);

impl PublicKeyData for DraftSigner<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0.der_bytes()
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.0.algorithm()
    }
}

impl SigningKey for DraftSigner<'_> {
    fn sign(&self, _: &[u8]) -> Result<Vec<u8>, Error> {
        Ok(Vec::new())
    }
}
