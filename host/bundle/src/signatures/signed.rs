//! A copy of a bundle whose signatures were verified, and the two ways in which it can lose its validity later.

use std::collections::BTreeSet;
use std::path::Path;

use ssh_key::HashAlg;
use ssh_key::public::KeyData;
use time::OffsetDateTime;

use super::list::{self, FileList, digest_of};
use super::{AllowedSigners, LIST_FILE, SIGN};

/// Identifies one signed copy of a bundle.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignedCopy {
    /// When the list of its files was created.
    pub at: OffsetDateTime,
    /// The digest of that list.
    pub list: String,
}

/// What the verification of a bundle has found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Signed {
    /// Their names, as the allowed signers had them.
    pub signers: Vec<String>,
    pub copy: SignedCopy,
    /// Two copies with the same files have the same value here, whenever they were signed.
    pub(super) files: String,
    /// The keys of the signatures that counted.
    pub(super) keys: Vec<KeyData>,
    pub(super) verified_at: OffsetDateTime,
}

impl SignedCopy {
    pub fn of(list: &FileList) -> Self {
        Self { at: list.created, list: digest_of(list.text().as_bytes()).to_string() }
    }

    /// The copy that a bundle's list says it is. Nothing is verified. It blocks to read the list.
    pub fn claimed_by(bundle: &Path) -> Option<Self> {
        FileList::parse(&FileList::read_text(bundle).ok()?).as_ref().map(Self::of)
    }

    pub fn date(&self) -> String {
        list::format_time(self.at)
    }

    /// Says why hosts refuse this copy, if they do so because they have accepted the `newest` one.
    pub fn outdated_by(&self, newest: &Self) -> Option<String> {
        // Two different lists with one date could otherwise replace each other for ever.
        (self.at <= newest.at && self.list != newest.list).then(|| {
            format!(
                "it is dated {}, so it is not newer than the signed copy of {} that a host has accepted; deploy that \
                 copy if you trust it, or, to use these files, delete {LIST_FILE} and have the bundle signed again",
                self.date(),
                newest.date()
            )
        })
    }
}

impl Signed {
    /// The person and the key's fingerprint of each signature that counts with these allowed signers.
    pub fn counted<'a>(&self, allowed: &'a AllowedSigners) -> Vec<(&'a str, String)> {
        let counted = |key: &KeyData| Some((self.person(key, allowed)?, key.fingerprint(HashAlg::Sha256).to_string()));
        self.keys.iter().filter_map(counted).collect()
    }

    fn person<'a>(&self, key: &KeyData, allowed: &'a AllowedSigners) -> Option<&'a str> {
        allowed.person(key, &(self.copy.at..self.verified_at)).ok()
    }

    /// Says why the copy no longer has enough signatures, if that is so.
    pub fn shortfall(&self, allowed: &AllowedSigners, required: usize) -> Option<String> {
        let left: BTreeSet<_> = self.keys.iter().filter_map(|key| self.person(key, allowed)).collect();
        let lost: Vec<_> = self.signers.iter().map(String::as_str).filter(|name| !left.contains(name)).collect();
        (left.len() < required).then(|| {
            format!(
                "the signature of {} no longer counts, which leaves {} of {required} required signatures; have \
                 another person review and sign it with {SIGN}, or, if the key was stolen, sign trusted files instead",
                lost.join(" and of "),
                left.len()
            )
        })
    }
}
