//! What a job records about the signatures of the bundle that builds its file, and whether they still count when the
//! file is to be sent.

use std::collections::BTreeSet;

use ssh_key::HashAlg;
use ssh_key::public::KeyData;
use time::OffsetDateTime;

use super::{AllowedSigners, MOST_SIGNERS, Signed};

const SIGNER: &str = " signer:";
/// Followed by the date of the signed copy, the digest of its files and the digests of its keys, between commas.
const SIGNED: &str = " signed:";

/// The part of a job's `built_by` that means something to people: the revision, the builders and the signers' names.
pub fn readable_part(built_by: &str) -> &str {
    built_by.split(SIGNED).next().unwrap_or_default()
}

/// The signers that a job's `built_by` names.
pub fn signers_in(built_by: &str) -> Vec<String> {
    readable_part(built_by).split(SIGNER).skip(1).map(str::to_owned).collect()
}

/// The first 128 bits of a key's fingerprint. The whole of `built_by` must fit into an entry of an index.
fn short_fingerprint(key: &KeyData) -> String {
    key.fingerprint(HashAlg::Sha256).to_string().trim_start_matches("SHA256:").chars().take(22).collect()
}

impl Signed {
    /// What a job's `built_by` ends with.
    pub(crate) fn provenance(&self) -> String {
        let names: String = self.signers.iter().flat_map(|name| [SIGNER, name]).collect();
        let keys: Vec<_> = self.keys.iter().take(MOST_SIGNERS.into()).map(short_fingerprint).collect();
        format!("{names}{SIGNED}{},{},{}", self.copy.at.unix_timestamp(), self.files, keys.join(","))
    }
}

/// Whose signatures a host counts now, and how many it needs. A host that requires none has the default.
#[derive(Debug, Clone, Default)]
pub struct Trust {
    pub allowed: AllowedSigners,
    pub required: usize,
}

impl Trust {
    /// Says why a person must approve a file with this `built_by`, if so many of its bundle's keys have been revoked
    /// that too few remain. `served` is the copy that the host serves now, whose signers may have signed the same files.
    pub fn objection(&self, built_by: &str, served: &Signed) -> Option<String> {
        let signers = signers_in(built_by);
        let left: BTreeSet<&str> = match built_by.split_once(SIGNED) {
            Some((_, signed)) => {
                let mut fields = signed.split(',');
                let at = fields.next().and_then(|at| OffsetDateTime::from_unix_timestamp(at.parse().ok()?).ok());
                if fields.next() == Some(&served.files) {
                    return None;
                }
                let period = at.unwrap_or(served.copy.at)..served.verified_at;
                let keys = self.allowed.keys().filter(|key| fields.clone().any(|one| one == short_fingerprint(key)));
                keys.filter_map(|key| self.allowed.person(key, &period).ok()).collect()
            }
            // A job that was stored by version 0.7.0 or earlier has only the names.
            None => self.allowed.people().into_iter().filter(|name| signers.iter().any(|one| one == name)).collect(),
        };
        let lost: Vec<_> = signers.iter().map(String::as_str).filter(|name| !left.contains(name)).collect();
        (left.len() < self.required.min(signers.len())).then(|| {
            format!(
                "The file was built under a bundle that is no longer trusted, because the signature of {} no longer \
                 counts. Approve it only if \
                 that bundle was right, and otherwise give the job up.",
                lost.join(" and of ")
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use ssh_key::PublicKey;
    use ssh_key::public::Ed25519PublicKey;

    use super::*;
    use crate::signatures::SignedCopy;

    fn key(number: u8) -> KeyData {
        KeyData::Ed25519(Ed25519PublicKey([number; 32]))
    }

    fn signed(files: &str, keys: &[(&str, u8)]) -> Signed {
        let at = OffsetDateTime::UNIX_EPOCH + time::Duration::days(20_000);
        Signed {
            signers: keys.iter().map(|(name, _)| (*name).to_owned()).collect(),
            copy: SignedCopy { at, list: String::new() },
            files: files.to_owned(),
            keys: keys.iter().map(|(_, number)| key(*number)).collect(),
            verified_at: at,
        }
    }

    /// The names of the signers whose loss makes a file wait.
    fn lost(built_by: &str, allowed: &[(&str, u8)], served_files: &str) -> Option<String> {
        let line =
            |&(name, number): &(&str, u8)| format!("{name} {}", PublicKey::from(key(number)).to_openssh().unwrap());
        let text = allowed.iter().map(line).collect::<Vec<_>>().join("\n");
        let trust = Trust { allowed: AllowedSigners::parse(&text), required: 2 };
        let why = trust.objection(&format!("revision:1 builder:ab{built_by}"), &signed(served_files, allowed))?;
        Some(why.split_once("signature of ").unwrap().1.split_once(" no longer").unwrap().0.to_owned())
    }

    #[test]
    fn a_file_waits_unless_enough_valid_keys_have_signed_the_files_of_its_bundle() {
        let (ada, bob, bobs_new_key, eve) = (("ada", 1), ("bob", 2), ("bob", 3), ("eve", 4));
        let by_two = signed("old", &[ada, bob]).provenance();
        assert_eq!(signers_in(&by_two), ["ada", "bob"]);
        assert_eq!(lost(&by_two, &[ada, bob], "new"), None);
        assert_eq!(lost(&by_two, &[ada, bobs_new_key], "new").unwrap(), "bob");
        assert_eq!(lost(&by_two, &[ada, bobs_new_key], "old"), None);
        assert_eq!(lost(&by_two, &[bobs_new_key, eve], "new").unwrap(), "ada and of bob");
        assert_eq!(lost(&signed("old", &[ada, bob, eve]).provenance(), &[ada, eve], "new"), None);
        // These were built before a second signature, or any, was required.
        assert_eq!(lost(&signed("old", &[ada]).provenance(), &[ada, bob], "new"), None);
        assert_eq!(lost("", &[ada, bob], "new"), None);

        let names_only = readable_part(&by_two);
        assert_eq!(lost(names_only, &[ada, bob], "new"), None);
        assert_eq!(lost(names_only, &[ada, eve], "new").unwrap(), "bob");
    }
}
