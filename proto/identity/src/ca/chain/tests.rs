use super::*;
use crate::{
    CaKey, CertUsage, ClusterCa, KeyPair, MAX_CERTIFICATE_LEN, OperatorCa, Svid, certificate_pem,
    verify_chain,
};
use causeway_model::{Revocation, RevokedSubject, SpiffeId};
use data_encoding::BASE64;
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyUsagePurpose, SanType,
};
use rustls_pki_types::CertificateDer;
use std::time::Duration;

const DAY: Duration = Duration::from_secs(24 * 3600);

fn now() -> SystemTime {
    timestamp::from_unix(1_800_000_000)
}

fn domain() -> TrustDomain {
    "iad.mesh".parse().unwrap()
}

/// A test CA certificate and its key. It resembles OpenSSL output, plus any changes that a test
/// makes.
struct Made {
    der: Vec<u8>,
    key: rcgen::KeyPair,
}

fn params(name: &str, path: BasicConstraints) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, "Example");
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(path);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.not_before = timestamp::to_date(now() - DAY).unwrap();
    params.not_after = timestamp::to_date(now() + 365 * DAY).unwrap();
    params
}

fn root_with(edit: impl FnOnce(&mut CertificateParams)) -> Made {
    let mut params = params("Root", BasicConstraints::Unconstrained);
    edit(&mut params);
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P384_SHA384).unwrap();
    Made { der: params.self_signed(&key).unwrap().der().to_vec(), key }
}

fn root() -> Made {
    root_with(|_| {})
}

impl Made {
    fn sign_for(&self, key: rcgen::KeyPair, edit: impl FnOnce(&mut CertificateParams)) -> Self {
        let mut params = params("Mesh CA", BasicConstraints::Constrained(0));
        edit(&mut params);
        let issuer = CertificateDer::from(self.der.as_slice());
        let issuer = Issuer::from_ca_cert_der(&issuer, &self.key).unwrap();
        Self { der: params.signed_by(&key, &issuer).unwrap().der().to_vec(), key }
    }

    fn sign(&self, edit: impl FnOnce(&mut CertificateParams)) -> Self {
        self.sign_for(rcgen::KeyPair::generate().unwrap(), edit)
    }

    fn key(&self) -> CaKey {
        CaKey::from_der(&self.key.serialize_der()).unwrap()
    }

    fn key_pem(&self) -> String {
        let key = BASE64.encode(&self.key.serialize_der());
        format!("-----BEGIN PRIVATE KEY-----\n{key}\n-----END PRIVATE KEY-----\n")
    }
}

fn build(chain: &[&Made], root: &Made) -> Result<ClusterCa, IdentityError> {
    let ders = chain.iter().map(|made| made.der.clone()).collect();
    ClusterCa::from_chain(
        &domain(),
        ders,
        chain.first().unwrap_or(&root).key(),
        root.der.clone(),
        now(),
    )
}

fn cause(result: Result<ClusterCa, IdentityError>) -> String {
    let error = result.unwrap_err();
    assert_eq!(error.reason().as_str(), "bad-ca-chain", "{error}");
    error.to_string()
}

fn svid(ca: &ClusterCa) -> Svid {
    let key = KeyPair::generate().unwrap();
    let id: SpiffeId = "spiffe://iad.mesh/ns/a/sa/b".parse().unwrap();
    Svid::new(ca.sign_svid(&key.csr().unwrap(), &id, now(), DAY).unwrap(), key).unwrap()
}

fn verdict(bundle: crate::TrustBundle, chain: &[CertificateDer<'_>]) -> &'static str {
    let store = crate::BundleStore::new();
    store.set(bundle).unwrap();
    verify_chain(&store, chain, CertUsage::Server, now())
        .map_or_else(|e| e.reason().as_str(), |_| "ok")
}

#[test]
fn svids_of_each_algorithm_carry_the_intermediates() {
    let root = root();
    let policy = root.sign(|params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
        params.distinguished_name.push(DnType::CommonName, "Policy CA");
    });
    for algorithm in
        [&rcgen::PKCS_ECDSA_P256_SHA256, &rcgen::PKCS_ECDSA_P384_SHA384, &rcgen::PKCS_ED25519]
    {
        let signer = policy.sign_for(rcgen::KeyPair::generate_for(algorithm).unwrap(), |_| {});
        let ca = build(&[&signer, &policy], &root).unwrap();
        let svid = svid(&ca);
        assert_eq!(
            svid.chain()[1..],
            [signer.der.clone(), policy.der.clone()].map(CertificateDer::from)
        );
        assert_eq!(verdict(ca.bundle(), svid.chain()), "ok");
        assert_eq!(ca.bundle().root_of(svid.chain()), Some(ca.root_fingerprint()));
        assert_eq!(ca.intermediates().len(), 2);
        let stored = CaKey::from_der(&ca.export_key()).unwrap();
        let chain = ca.intermediates().iter().map(|der| der.to_vec()).collect();
        ClusterCa::from_chain(&domain(), chain, stored, ca.root_der().to_vec(), now()).unwrap();
    }
    assert!(build(&[], &root).unwrap().intermediates().is_empty());
}

#[test]
fn an_intermediate_can_be_revoked_by_its_key() {
    let root = root();
    let lost = root.sign(|_| {});
    let next = root.sign(|_| {});
    let lost_ca = build(&[&lost], &root).unwrap();
    let next_ca = build(&[&next], &root).unwrap();
    let svid_of_lost = svid(&lost_ca);
    let store = crate::BundleStore::new();
    store.set(lost_ca.bundle()).unwrap();
    let standing = store.peer_trust(svid_of_lost.chain()).unwrap();
    let subject = RevokedSubject::Key(crate::tls::sha256(&lost.key().public_key()));
    let revoked = vec![Revocation { subject, issued_before: 1_800_000_000 }];
    let bundle = lost_ca.bundle().with_revoked(revoked).unwrap();
    assert_eq!(verdict(bundle.clone(), svid_of_lost.chain()), "revoked");
    assert_eq!(verdict(bundle.clone(), svid(&next_ca).chain()), "ok");
    store.set(bundle).unwrap();
    assert_eq!(store.check_trust(&standing).unwrap_err().reason().as_str(), "revoked");
}

#[test]
fn an_unsuitable_ca_certificate_is_refused_with_the_cause() {
    let root = root();
    let refused = |edit: fn(&mut CertificateParams)| {
        let text = cause(build(&[&root.sign(edit)], &root));
        assert!(
            text.contains("certificate 1 (O=Example, CN=") || text.contains("certificate 1:"),
            "{text}"
        );
        text
    };
    assert!(refused(|params| params.is_ca = IsCa::ExplicitNoCa).contains("not a CA"));
    assert!(
        refused(|params| params.key_usages = vec![KeyUsagePurpose::CrlSign])
            .contains("keyCertSign")
    );
    assert!(
        refused(|params| params.not_after = timestamp::to_date(now()).unwrap())
            .contains("expired at")
    );
    let early = |params: &mut CertificateParams| {
        params.not_before = timestamp::to_date(now() + DAY).unwrap()
    };
    assert!(refused(early).contains("not valid before"));
    let server = |params: &mut CertificateParams| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    };
    assert!(refused(server).contains("lacks clientAuth"));
    let foreign = |params: &mut CertificateParams| {
        params.subject_alt_names = vec![SanType::URI("spiffe://phx.mesh".try_into().unwrap())];
    };
    assert!(refused(foreign).contains("trust domain phx.mesh"));
    let nameless =
        |params: &mut CertificateParams| params.distinguished_name = DistinguishedName::new();
    assert!(refused(nameless).contains("subject is empty"));
}

#[test]
fn path_length_constraints_are_checked() {
    let root = root();
    let short = root.sign(|_| {});
    let below = short.sign(|params| params.distinguished_name.push(DnType::CommonName, "Below"));
    let text = cause(build(&[&below, &short], &root));
    assert!(text.contains("certificate 2 (O=Example, CN=Mesh CA): its path length is 0"), "{text}");
    let short_root = root_with(|params| params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0)));
    let text = cause(build(&[&short_root.sign(|_| {})], &short_root));
    assert!(text.contains("the root (O=Example, CN=Root): its path length is 0"), "{text}");
}

/// Builds a name constraints extension (RFC 5280 section 4.2.1.10) with one subtree. `tag` selects
/// permitted or excluded, and `kind` is the name type of `base`.
fn constraints(tag: u8, kind: u8, base: &[u8]) -> CustomExtension {
    let wrap =
        |tag: u8, content: &[u8]| [&[tag, u8::try_from(content.len()).unwrap()], content].concat();
    let subtrees = wrap(tag, &wrap(0x30, &wrap(kind, base)));
    let mut extension = CustomExtension::from_oid_content(&[2, 5, 29, 30], wrap(0x30, &subtrees));
    extension.set_criticality(true);
    extension
}

#[test]
fn name_constraints_that_refuse_svids_are_found() {
    const PERMITTED: u8 = 0xa0;
    const EXCLUDED: u8 = 0xa1;
    let root = root();
    let uri = 0x86;
    let dns = 0x82;
    let directory = 0xa4;
    let with = |tag, kind, base: &[u8]| {
        build(
            &[&root.sign(|params| params.custom_extensions.push(constraints(tag, kind, base)))],
            &root,
        )
    };
    assert!(
        cause(with(PERMITTED, uri, b"phx.mesh"))
            .contains("permit URIs of phx.mesh only, not of iad.mesh")
    );
    assert!(cause(with(PERMITTED, uri, b"iad.mesh")).contains("reissue it without"));
    assert!(cause(with(PERMITTED, uri, b".mesh")).contains("reissue it without"));
    assert!(cause(with(EXCLUDED, uri, b".mesh")).contains("exclude URIs of .mesh"));
    assert!(cause(with(EXCLUDED, uri, b"phx.mesh")).contains("reissue it without"));
    assert!(cause(with(PERMITTED, directory, &[0x30, 0])).contains("directory names"));
    with(PERMITTED, dns, b"example.com").unwrap();
}

#[test]
fn a_mismatched_chain_or_key_is_refused() {
    let root = root();
    let other = root_with(|_| {});
    let signer = root.sign(|_| {});
    let text = cause(build(&[&signer], &other));
    assert!(text.contains("not signed by the key of the root"), "{text}");
    let named = root_with(|params| params.distinguished_name.push(DnType::CommonName, "Another"));
    let text = cause(build(&[&signer], &named));
    assert!(
        text.contains("issued by \"O=Example, CN=Root\"")
            && text.contains("list the signing certificate first"),
        "{text}"
    );
    let with_key = |key: &Made| {
        ClusterCa::from_chain(
            &domain(),
            vec![signer.der.clone()],
            key.key(),
            root.der.clone(),
            now(),
        )
    };
    assert!(cause(with_key(&root)).contains("the private key belongs to the root"));
    assert_eq!(with_key(&other).unwrap_err().reason().as_str(), "key-mismatch");
    let many = vec![signer.der.clone(); MAX_INTERMEDIATES + 1];
    let long = ClusterCa::from_chain(&domain(), many, signer.key(), root.der.clone(), now());
    assert!(cause(long).contains("the limit is 6"));
}

#[test]
fn an_upcoming_expiry_is_reported() {
    let root = root();
    let signer =
        root.sign(|params| params.not_after = timestamp::to_date(now() + 40 * DAY).unwrap());
    let ca = build(&[&signer], &root).unwrap();
    assert_eq!(ca.expires(), now() + 40 * DAY);
    assert_eq!(ca.expiry_warning(now() + 29 * DAY), None);
    let soon = ca.expiry_warning(now() + 30 * DAY).unwrap();
    assert!(
        soon.contains("certificate 1 (O=Example, CN=Mesh CA)") && soon.contains("in 10 days"),
        "{soon}"
    );
    assert!(ca.expiry_warning(now() + 50 * DAY).unwrap().contains("expired at"));
    let key = KeyPair::generate().unwrap();
    let id: SpiffeId = "spiffe://iad.mesh/ns/a/sa/b".parse().unwrap();
    let late = now() + 40 * DAY - DAY / 2;
    let chain = ca.sign_svid(&key.csr().unwrap(), &id, late, DAY).unwrap();
    assert_eq!(Svid::new(chain, key).unwrap().not_after(), ca.expires());
}

#[test]
fn an_operator_ca_is_loaded_from_pem() {
    let root = root();
    let signer = root.sign(|_| {});
    let one = certificate_pem(&signer.der);
    let two = certificate_pem(&root.der);
    let file = format!("{}{one}text between\n{two}", signer.key_pem());
    let read = OperatorCa::from_pem(&file, &file).unwrap();
    assert_eq!((&read.chain, &read.root), (&vec![signer.der.clone()], &root.der));
    read.for_trust_domain(&domain(), now()).unwrap();
    let alone = OperatorCa::from_pem(&two, &root.key_pem()).unwrap();
    assert!(alone.chain.is_empty());
    let refused = |certificates: &str| {
        let error = OperatorCa::from_pem(certificates, &signer.key_pem()).unwrap_err();
        assert_eq!(error.reason().as_str(), "bad-ca-chain");
        error.to_string()
    };
    assert!(refused("").contains("no BEGIN CERTIFICATE block"));
    assert!(refused(&one).contains("the issuer of \"O=Example, CN=Mesh CA\" is missing"));
    let other = certificate_pem(&self::root().der);
    let mixed = format!("\u{feff}{other}{two}{one}{file}").replace('\n', "\r\n  ");
    let read = OperatorCa::from_pem(&mixed, &mixed).unwrap();
    assert_eq!((read.chain, read.root), (vec![signer.der.clone()], root.der.clone()));
    assert_eq!(OperatorCa::from_pem(&two, &file).unwrap_err().reason().as_str(), "key-mismatch");
    assert!(refused(&one[..one.len() / 2]).contains("END CERTIFICATE"));
    assert!(
        refused(&"x".repeat(2 * (MAX_INTERMEDIATES + 1) * MAX_CERTIFICATE_LEN + 1))
            .contains("the limit is")
    );
    let error = OperatorCa::from_pem(&file, &two).unwrap_err();
    assert_eq!(error.reason().as_str(), "bad-ca-key");
}

/// Every chain of up to two intermediates that name this trust domain, another one or none.
#[test]
fn under_a_shared_root_only_the_cas_of_a_trust_domain_sign_for_it() {
    let root = root();
    let open = crate::TrustBundle::new(domain(), vec![root.der.clone()]).unwrap();
    let own_id = Revocation { subject: "spiffe://iad.mesh".parse().unwrap(), issued_before: 1 };
    let restricted = open.clone().with_revoked(vec![own_id.clone()]).unwrap();
    let uri = |rest: &str| SanType::URI(format!("spiffe://{rest}").try_into().unwrap());
    let names = [Some("iad.mesh"), Some("phx.mesh"), None];
    let pairs = names.iter().flat_map(|first| names.map(|second| vec![*first, second]));
    for named in pairs.chain(names.map(|only| vec![only])).chain([vec![]]) {
        let mut made: Vec<Made> = Vec::new();
        for (depth, name) in named.iter().enumerate() {
            made.push(made.last().unwrap_or(&root).sign(|ca| {
                *ca = params(&format!("CA {depth}"), BasicConstraints::Unconstrained);
                ca.subject_alt_names.extend(name.map(uri));
            }));
        }
        made.push(made.last().unwrap_or(&root).sign(|leaf| {
            (leaf.is_ca, leaf.key_usages) = (IsCa::ExplicitNoCa, Vec::new());
            leaf.subject_alt_names.push(uri("iad.mesh/ns/a/sa/b"));
        }));
        let chain: Vec<_> = made.iter().rev().map(|cert| cert.der.clone().into()).collect();
        let [is_own, is_foreign, _] = names.map(|name| named.contains(&name));
        let accepted = [&open, &restricted].map(|bundle| verdict(bundle.clone(), &chain) == "ok");
        assert_eq!(accepted, [!is_foreign, is_own && !is_foreign], "{named:?}");
    }
    let generated = ClusterCa::create(&domain(), now()).unwrap();
    let bundle = generated.bundle().with_revoked(vec![own_id]).unwrap();
    assert_eq!(verdict(bundle, svid(&generated).chain()), "ok", "this root names the domain");
}

#[test]
fn the_clock_of_an_intermediates_issuer_may_be_five_minutes_ahead() {
    let root = root();
    for (ahead, is_valid) in [(299, true), (301, false)] {
        let start = timestamp::to_date(now() + Duration::from_secs(ahead)).unwrap();
        let ca = build(&[&root.sign(|params| params.not_before = start)], &root);
        assert_eq!(ca.is_ok_and(|ca| verdict(ca.bundle(), svid(&ca).chain()) == "ok"), is_valid);
    }
}
