//! When the certificates and OpenPGP keys that a host uses end.

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::time::Duration;

use time::OffsetDateTime;
use tokio::sync::Mutex;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use waybill_plugin::Registry;
use waybill_remote::Endpoint;
use waybill_store::Timestamp;
use waybill_store::hosts::Expiry;
use x509_cert::der::Decode;

pub(crate) struct Expiries {
    certificates: BTreeSet<PathBuf>,
    /// By a setting's text: the ends of its keys, or `None` if they could not be read.
    keys: Mutex<HashMap<String, Vec<Option<Timestamp>>>>,
}

impl Expiries {
    pub fn new(certificates: BTreeSet<PathBuf>) -> Self {
        Self { certificates, keys: Mutex::default() }
    }

    pub async fn read(&self, registry: &Registry) -> Vec<Expiry> {
        let (mut files, mut all, mut keys) = (self.certificates.clone(), Vec::new(), self.keys.lock().await);
        for bundle in registry.bundles() {
            for destination in &bundle.destinations {
                if let Endpoint::Objects(bucket) = &destination.endpoint {
                    files.extend(bucket.ca_file.clone());
                }
                for (_, text) in &destination.settings {
                    if text.contains("BEGIN PGP PUBLIC KEY BLOCK") && !keys.contains_key(text) {
                        keys.insert(text.clone(), listing(text).await.map_or(vec![None], |listing| key_ends(&listing)));
                    }
                    all.extend(
                        keys.get(text)
                            .into_iter()
                            .flatten()
                            .map(|at| Expiry { what: format!("an OpenPGP key of {}", destination.name), at: *at }),
                    );
                }
            }
        }
        all.extend(
            files
                .iter()
                .map(|file| Expiry { what: format!("the certificate {}", file.display()), at: certificate_end(file) }),
        );
        all
    }
}

/// Of the first in the file, which in a chain is the holder's own.
fn certificate_end(file: &Path) -> Option<Timestamp> {
    let certificate = x509_cert::Certificate::from_der(&CertificateDer::from_pem_file(file).ok()?).ok()?;
    Some(Timestamp(OffsetDateTime::UNIX_EPOCH + certificate.tbs_certificate().validity().not_after.to_unix_duration()))
}

async fn listing(armored: &str) -> Option<String> {
    let home = tempfile::tempdir().ok()?;
    let file = home.path().join("keys");
    std::fs::write(&file, armored).ok()?;
    let mut gpg = tokio::process::Command::new("gpg");
    gpg.args(["--batch", "--no-autostart", "--with-colons", "--show-keys", "--homedir"])
        .arg(home.path())
        .arg(file)
        .kill_on_drop(true);
    let output = tokio::time::timeout(Duration::from_secs(5), gpg.output()).await.ok()?.ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// A key can be encrypted to until its primary key ends, or the last of its parts that encrypt.
fn key_ends(listing: &str) -> Vec<Option<Timestamp>> {
    let end = |line: &str| line.split(':').nth(6).and_then(|seconds| seconds.parse().ok()).unwrap_or(i64::MAX);
    let encrypts = |line: &&&str| line.split(':').nth(11).is_some_and(|uses| uses.contains('e'));
    let parts: Vec<&str> =
        listing.lines().filter(|line| line.starts_with("pub:") || line.starts_with("sub:")).collect();
    let ends = parts
        .chunk_by(|_, next| next.starts_with("sub:"))
        .filter_map(|key| Some(key.iter().filter(encrypts).map(|line| end(line)).max()?.min(end(key.first()?))));
    ends.filter_map(|seconds| OffsetDateTime::from_unix_timestamp(seconds).ok()).map(|end| Some(end.into())).collect()
}
