//! Cloud instance identity evidence, signed with test CAs and keys. The tests with real processes
//! also use it.

use causeway_identity::certificate_pem;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, PKCS_RSA_SHA256, PublicKeyData, RsaKeySize, SigningKey,
};
use serde_json::{Value, json};
use std::time::{Duration, SystemTime};
use time::OffsetDateTime;
use time::macros::format_description;

const DAY: Duration = Duration::from_secs(24 * 3600);
const INTERMEDIATE: &str = "intermediate";

/// The instance CA of an Oracle Cloud Infrastructure region: a root and a signing intermediate.
pub(crate) struct Oci {
    root: String,
    intermediate: String,
    key: KeyPair,
}

/// An instance's certificates and key, as the metadata service returns them.
pub(crate) struct OciInstance {
    pub(crate) certificate: String,
    pub(crate) intermediate: String,
    pub(crate) key: String,
}

/// The organizational units of an instance's certificate.
pub(crate) fn units(tenancy: &str, compartment: &str, instance: &str) -> Vec<String> {
    vec![
        "opc-certtype:instance".to_owned(),
        format!("opc-compartment:{compartment}"),
        format!("opc-instance:{instance}"),
        format!("opc-tenant:{tenancy}"),
    ]
}

fn authority(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

impl Oci {
    pub(crate) fn new() -> Self {
        let root = authority("root");
        let root_key = KeyPair::generate().unwrap();
        // `certificate` names this algorithm.
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
        let intermediate = authority(INTERMEDIATE)
            .signed_by(&key, &Issuer::from_params(&root, &root_key))
            .unwrap();
        let root = root.self_signed(&root_key).unwrap();
        Self {
            root: certificate_pem(root.der()),
            intermediate: certificate_pem(intermediate.der()),
            key,
        }
    }

    /// The root certificate in PEM format.
    pub(crate) fn root(&self) -> &str {
        &self.root
    }

    /// Creates an instance whose certificate has these `units` and is valid for a day starting at
    /// `from`.
    pub(crate) fn instance(&self, units: &[String], from: SystemTime) -> OciInstance {
        let key = KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, RsaKeySize::_2048).unwrap();
        OciInstance {
            certificate: certificate_pem(&self.certificate(units, from, &key)),
            intermediate: self.intermediate.clone(),
            key: key.serialize_pem(),
        }
    }

    /// Builds a certificate by hand (RFC 5280, section 4.1), because rcgen supports only one
    /// organizational unit.
    fn certificate(&self, units: &[String], from: SystemTime, key: &KeyPair) -> Vec<u8> {
        let algorithm = der(0x30, &[&[0x06, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03, 0x02]]);
        let units: Vec<Vec<u8>> = units.iter().map(|unit| attribute(11, unit)).collect();
        let units: Vec<&[u8]> = units.iter().map(Vec::as_slice).collect();
        let client = [0x30, 10, 0x06, 8, 0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x02];
        let usage = der(0x30, &[&[0x06, 3, 0x55, 0x1d, 0x25], &der(0x04, &[&client])]);
        let signed = der(
            0x30,
            &[
                &[0xa0, 3, 0x02, 1, 2, 0x02, 1, 7],
                &algorithm,
                &der(0x30, &[&attribute(3, INTERMEDIATE)]),
                &der(0x30, &[&date(from), &date(from + DAY)]),
                &der(0x30, &units),
                &key.subject_public_key_info(),
                &der(0xa3, &[&der(0x30, &[&usage])]),
            ],
        );
        let signature = self.key.sign(&signed).unwrap();
        der(0x30, &[&signed, &algorithm, &der(0x03, &[&[0], &signature])])
    }
}

/// Encodes a DER element with `parts` as its content.
fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = u16::try_from(content.len()).unwrap().to_be_bytes();
    let head = match length {
        [0, short @ 0..0x80] => vec![tag, short],
        [0, long] => vec![tag, 0x81, long],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [head, content].concat()
}

/// Encodes a distinguished name attribute with the OID `2.5.4.kind`.
fn attribute(kind: u8, text: &str) -> Vec<u8> {
    der(0x31, &[&der(0x30, &[&[0x06, 3, 0x55, 0x04, kind], &der(0x0c, &[text.as_bytes()])])])
}

fn date(time: SystemTime) -> Vec<u8> {
    let format = format_description!("[year repr:last_two][month][day][hour][minute][second]Z");
    der(0x17, &[OffsetDateTime::from(time).format(format).unwrap().as_bytes()])
}

/// An AWS region, which signs instance identity documents.
pub(crate) struct Aws {
    key: KeyPair,
    certificate: String,
}

impl Aws {
    pub(crate) fn new() -> Self {
        let key = KeyPair::generate_rsa_for(&PKCS_RSA_SHA256, RsaKeySize::_2048).unwrap();
        let certificate = authority("region").self_signed(&key).unwrap();
        Self { key, certificate: certificate_pem(certificate.der()) }
    }

    /// The region's certificate in PEM format.
    pub(crate) fn certificate(&self) -> &str {
        &self.certificate
    }

    pub(crate) fn sign(&self, document: &str) -> Vec<u8> {
        self.key.sign(document.as_bytes()).unwrap()
    }
}

/// The identity document of an instance launched at `started`.
pub(crate) fn document(account: &str, region: &str, instance: &str, started: SystemTime) -> String {
    let format = format_description!("[year]-[month]-[day]T[hour]:[minute]:[second]Z");
    let started = OffsetDateTime::from(started).format(format).unwrap();
    let document = json!({
        "accountId": account, "architecture": "x86_64", "availabilityZone": format!("{region}a"),
        "billingProducts": null,
        "imageId": "ami-5fb8c835", "instanceId": instance, "instanceType": "t2.micro",
        "pendingTime": started,
        "privateIp": "10.0.0.7", "region": region, "version": "2017-09-30",
    });
    serde_json::to_string_pretty(&document).unwrap()
}

/// The claims of a Google Cloud instance identity token.
pub(crate) fn gcp(project: &str, zone: &str, instance: &str, now: u64) -> Value {
    json!({
        "aud": "causeway", "azp": "112179062720391305885",
        "email": "web@acme.iam.gserviceaccount.com",
        "email_verified": true, "exp": now + 3600, "iat": now, "iss": "https://accounts.google.com",
        "google": { "compute_engine": {
            "instance_creation_timestamp": now - 60, "instance_id": "4570452845155348778",
            "instance_name": instance,
            "project_id": project, "project_number": 1_071_284_184_436_u64, "zone": zone,
        } },
        "sub": "112179062720391305885",
    })
}

/// The token issuer of an Azure tenant.
pub(crate) const TENANT: &str = "https://sts.windows.net/72f988bf-0000-0000-0000-2d7cd011db47/";

/// The token claims for an Azure VM's system-assigned managed identity.
pub(crate) fn azure(subscription: &str, group: &str, machine: &str, now: u64) -> Value {
    let resource = format!(
        "/subscriptions/{subscription}/resourcegroups/{group}/providers/Microsoft.Compute/virtua\
         lMachines/{machine}"
    );
    json!({
        "aud": "api://causeway", "exp": now + 86_400, "iat": now, "nbf": now, "iss": TENANT,
        "idp": TENANT,
        "appid": "f265d535-0000-0000-0000-111111111111",
        "oid": "92b6f6c3-0000-0000-0000-111111111111",
        "sub": "92b6f6c3-0000-0000-0000-111111111111", "ver": "1.0", "xms_mirid": resource,
    })
}
