//! Finds the expiry times of the certificates, tokens and OpenPGP keys that a host uses.

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use time::OffsetDateTime;
use tokio::sync::Mutex;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use waybill_plugin::{AnswerKeys, Bundle, Destination, Registry};
use waybill_store::Timestamp;
use waybill_store::hosts::Expiry;
use x509_cert::der::Decode;

pub(crate) struct Expiries {
    certificates: BTreeSet<PathBuf>,
    keys: Mutex<KeyEnds>,
}

/// Caches when a destination's keys were read and when they expire. Its key is the destination with the digests of its
/// settings and of its rules for answers.
type KeyEnds = HashMap<(uuid::Uuid, String, Option<String>), (Instant, Vec<Expiry>)>;

impl Expiries {
    pub fn new(certificates: BTreeSet<PathBuf>) -> Self {
        Self { certificates, keys: Mutex::default() }
    }

    pub async fn read(&self, registry: &Registry, retired: &[uuid::Uuid]) -> Vec<Expiry> {
        let (mut files, mut all, mut keys) = (self.certificates.clone(), Vec::new(), self.keys.lock().await);
        keys.retain(|_, (read, _)| read.elapsed() < Duration::from_mins(5));
        for bundle in registry.bundles() {
            for destination in bundle.destinations.iter().filter(|one| !retired.contains(&one.id)) {
                files.extend(destination.account().facts().certificate_files.iter().cloned());
                all.extend(destination.account().token_ends_at().map(|at| Expiry {
                    what: format!("the SAS token of {}", destination.name),
                    at: Some(Timestamp(at)),
                    unusable: None,
                }));
                let of_answers = destination.answer_rules().first().map(|rules| rules.digest.clone());
                let known = (destination.id, destination.digests.settings.clone(), of_answers);
                if !keys.contains_key(&known) {
                    let (bundle, own) = (bundle.clone(), destination.clone());
                    let read = move || [key_ends(&own), answer_key_ends(&bundle, &own)].concat();
                    let ends = tokio::task::spawn_blocking(read).await.unwrap_or_default();
                    keys.insert(known.clone(), (Instant::now(), ends));
                }
                all.extend(keys.get(&known).into_iter().flat_map(|(_, ends)| ends).cloned());
            }
        }
        all.extend(files.iter().map(|file| Expiry {
            what: format!("the certificate {}", file.display()),
            at: certificate_end(file),
            unusable: None,
        }));
        all
    }
}

/// The expiry of the first certificate in the file, which in a chain is the holder's own.
fn certificate_end(file: &Path) -> Option<Timestamp> {
    let certificate = x509_cert::Certificate::from_der(&CertificateDer::from_pem_file(file).ok()?).ok()?;
    Some(Timestamp(OffsetDateTime::UNIX_EPOCH + certificate.tbs_certificate().validity().not_after.to_unix_duration()))
}

/// When a destination's keys expire, or why they cannot be used. It blocks to read files.
fn key_ends(destination: &Destination) -> Vec<Expiry> {
    let expiry = |at: Option<OffsetDateTime>, unusable| Expiry {
        what: format!("an OpenPGP key of {}", destination.name),
        at: at.map(Timestamp),
        unusable,
    };
    let mut all = match destination.envelope() {
        Ok(envelope) => {
            let ends = envelope.recipients.iter().map(|one| one.expires).chain(envelope.signer.map(|one| one.expires));
            ends.flatten().map(|end| expiry(Some(end), None)).collect()
        }
        Err(error) => vec![expiry(error.expired, error.expired.is_none().then_some(error.why))],
    };
    all.extend(destination.archive().err().map(|error| Expiry {
        what: format!("the ZIP password of {}", destination.name),
        at: None,
        unusable: Some(error.why),
    }));
    all
}

/// When the last decryption key and the last key of `signed_by` expire, or why they cannot be used. It blocks to read files.
fn answer_key_ends(bundle: &Bundle, destination: &Destination) -> Vec<Expiry> {
    let checked = bundle.manifest.answers().iter().map(|terms| AnswerKeys::check(destination, terms));
    // All readers have the same decryption key.
    let all = checked.enumerate().flat_map(|(index, AnswerKeys { decryption, senders })| {
        [("decrypts", decryption.filter(|_| index == 0)), ("signs", senders)]
    });
    let ends = all.filter_map(|(purpose, keys)| {
        let (at, unusable) = match keys? {
            Ok(keys) => (Some(keys.expires?), None),
            Err(error) => (error.expired, error.expired.is_none().then_some(error.why)),
        };
        let what = format!("the OpenPGP key that {purpose} the answers of {}", destination.name);
        Some(Expiry { what, at: at.map(Timestamp), unusable })
    });
    ends.collect()
}
