//! A company's PKI, made with OpenSSL: a root, an issuing CA and the clusters' intermediates.

use causeway_identity::{CertificateDer, fingerprint};
use causeway_test_mesh::{ClusterBuilder, Mesh, SOON, skip, wait_until};
use data_encoding::HEXLOWER;
use rustls::pki_types::pem::PemObject;
use std::cell::Cell;
use std::fs;
use std::process::Command;

pub(crate) const EC: &str = "ecparam -genkey -name prime256v1";
pub(crate) const RSA: &str = "genrsa -traditional 2048";
pub(crate) const ED25519: &str = "genpkey -algorithm ed25519";
pub(crate) const CA: &str = "basicConstraints=critical,CA:TRUE";

/// A certificate with its issuers except for the root, and its key.
#[derive(Clone)]
pub(crate) struct Issued {
    pub(crate) chain: String,
    pub(crate) key: String,
}

pub(crate) struct Pki {
    mesh: Mesh,
    pub(crate) root: String,
    pub(crate) issuing: Issued,
    /// Each intermediate is valid for a day longer, since several start in the same second.
    days: Cell<u32>,
}

impl Pki {
    /// `None` if the test is skipped.
    pub(crate) fn new(mesh: &Mesh) -> Option<Self> {
        if Command::new("openssl").arg("version").output().is_err() {
            skip("company_ca", "openssl is not installed");
            return None;
        }
        let new = "req -x509 -newkey rsa:2048 -nodes -keyout root.key -days 999 -subj /CN=Root";
        let root = openssl(mesh, new);
        fs::write(mesh.path("root.crt"), &root).unwrap();
        let key = fs::read_to_string(mesh.path("root.key")).unwrap();
        let issuing = Issued { chain: root.clone(), key };
        let mut pki = Self { mesh: mesh.clone(), root, issuing, days: Cell::new(2) };
        pki.issuing = pki.sign(&pki.issuing, EC, 900, CA);
        Some(pki)
    }

    pub(crate) fn sign(&self, by: &Issued, key: &str, days: u32, extensions: &str) -> Issued {
        let depth = by.chain.replace(&self.root, "").matches("BEGIN").count();
        self.sign_as(&format!("/CN=Level{depth}"), by, key, days, extensions)
    }

    pub(crate) fn sign_as(
        &self,
        subject: &str,
        by: &Issued,
        key: &str,
        days: u32,
        extensions: &str,
    ) -> Issued {
        let key = openssl(&self.mesh, key);
        for (file, text) in
            [("key", &*key), ("by.crt", &by.chain), ("by.key", &by.key), ("ext", extensions)]
        {
            fs::write(self.mesh.path(file), text).unwrap();
        }
        openssl(&self.mesh, &format!("req -new -key key -subj {subject} -out csr"));
        let sign = format!("x509 -req -in csr -CA by.crt -CAkey by.key -days {days} -extfile ext");
        Issued { chain: openssl(&self.mesh, &sign) + &by.chain.replace(&self.root, ""), key }
    }

    pub(crate) fn intermediate(&self, cluster: &str, key: &str) -> Issued {
        let extensions = format!("{CA}\nsubjectAltName=URI:spiffe://{cluster}.example.com");
        self.sign(&self.issuing, key, self.days.replace(self.days.get() + 1), &extensions)
    }

    /// Replaces the root's file with a certificate for the same key and subject.
    pub(crate) fn renew_root(&self) {
        let renewed = openssl(&self.mesh, "req -x509 -key root.key -days 1999 -subj /CN=Root");
        fs::write(self.mesh.path("root.crt"), renewed).unwrap();
    }

    /// Overwrites the cluster's files, one after the other.
    pub(crate) fn install(&self, cluster: &str, issued: &Issued) {
        fs::write(self.file(cluster, "key"), &issued.key).unwrap();
        fs::write(self.file(cluster, "crt"), &issued.chain).unwrap();
    }

    pub(crate) fn file(&self, name: &str, extension: &str) -> String {
        self.mesh.path(&format!("{name}.{extension}")).display().to_string()
    }

    /// A cluster whose gateways read the files of [`Pki::install`].
    pub(crate) fn cluster(&self, name: &str, first: &Issued) -> ClusterBuilder {
        self.install(name, first);
        (self.mesh.cluster(name))
            .flag("--ca-certificate-file", &self.file(name, "crt"))
            .flag("--ca-key-file", &self.file(name, "key"))
            .flag("--ca-root-file", &self.file("root", "crt"))
    }

    /// Waits until the gateway of `context` signs with `issued`.
    #[track_caller]
    pub(crate) fn wait_signer(&self, context: &str, issued: &Issued) {
        let der = CertificateDer::from_pem_slice(issued.chain.as_bytes()).unwrap();
        wait_until(2 * SOON, &format!("{context} has the new signer"), || {
            let shown = self.mesh.run(&["ca", "show", "--context", context]).stdout;
            shown.contains(&HEXLOWER.encode(&fingerprint(&der)))
        });
    }

    /// Has OpenSSL verify that the first certificate in `file` comes from `signer`.
    pub(crate) fn verify(&self, file: &std::path::Path, signer: &Issued) {
        fs::write(self.mesh.path("by.crt"), &signer.chain).unwrap();
        fs::copy(file, self.mesh.path("leaf")).unwrap();
        openssl(&self.mesh, "verify -CAfile root.crt -untrusted by.crt leaf");
    }
}

#[track_caller]
fn openssl(mesh: &Mesh, line: &str) -> String {
    let done =
        Command::new("openssl").args(line.split(' ')).current_dir(mesh.dir()).output().unwrap();
    assert!(done.status.success(), "{line}: {}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8(done.stdout).unwrap()
}
